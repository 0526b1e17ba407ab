//! A job queue: a stream with a consumer group, and a worker on each instance.
//!
//! A job stays in the stream until its result is stored. If its worker fails, another one runs it again.

use std::collections::HashMap;

use anyhow::Result;
use axum::Json;
use axum::extract::State;
use quorate::Node;
use redis::aio::MultiplexedConnection;
use redis::streams::{StreamAutoClaimOptions, StreamId, StreamReadOptions};
use redis::{AsyncTypedCommands, RedisResult};
use serde::Deserialize;

use crate::sessions::User;
use crate::store::{self, Unavailable};

pub const QUEUE: &str = "jobs";
const GROUP: &str = "workers";
/// Jobs are reclaimed by their age, so all workers can share one name.
const CONSUMER: &str = "worker";
const JOB_TIMEOUT_MS: usize = 5000;

#[derive(Deserialize)]
pub struct Job {
    text: String,
}

/// Returns the job's id, once a majority of the instances has the job on disk.
pub async fn submit(
    State(node): State<Node>,
    User(user): User,
    Json(job): Json<Job>,
) -> Result<String, Unavailable> {
    let add = redis::Cmd::xadd(QUEUE, "*", &[("user", user), ("text", job.text)]);
    Ok(add.query_async(&mut store::connect(&node).await?).await?)
}

/// Returns the results of the user's finished jobs, by id.
pub async fn results(
    State(node): State<Node>,
    User(user): User,
) -> Result<Json<HashMap<String, String>>, Unavailable> {
    Ok(Json(store::connect(&node).await?.hgetall(format!("results:{user}")).await?))
}

/// Runs jobs until a command fails.
pub async fn work(node: &Node) -> Result<()> {
    let mut redis = store::connect(node).await?;
    match redis.xgroup_create_mkstream(QUEUE, GROUP, 0).await {
        Err(error) if error.code() == Some("BUSYGROUP") => {}
        created => created?,
    }
    loop {
        let Some(job) = next(&mut redis).await? else { continue };
        let [user, text] = ["user", "text"].map(|field| job.get::<String>(field).unwrap_or_default());
        // The work. It must be safe to repeat.
        let result = text.to_uppercase();
        redis::pipe()
            .atomic()
            .hset(format!("results:{user}"), &job.id, result)
            .xack(QUEUE, GROUP, &[&job.id])
            .xdel(QUEUE, &[&job.id])
            .exec_async(&mut redis)
            .await?;
    }
}

/// Takes a job that another worker has abandoned, or else waits a while for a new one.
async fn next(redis: &mut MultiplexedConnection) -> RedisResult<Option<StreamId>> {
    let one = StreamAutoClaimOptions::default().count(1);
    let mut abandoned = redis.xautoclaim_options(QUEUE, GROUP, CONSUMER, JOB_TIMEOUT_MS, 0, one).await?;
    if let Some(job) = abandoned.claimed.pop() {
        return Ok(Some(job));
    }
    let one = StreamReadOptions::default().group(GROUP, CONSUMER).count(1).block(JOB_TIMEOUT_MS);
    let new = redis.xread_options(&[QUEUE], &[">"], &one).await?;
    Ok(new.and_then(|mut reply| reply.keys.pop()?.ids.pop()))
}
