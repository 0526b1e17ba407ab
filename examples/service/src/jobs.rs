//! A job queue: a stream with a consumer group, and a worker on each instance.
//!
//! A job stays in the stream until its result is stored. If its worker fails, another one runs it again.

use std::collections::HashMap;

use axum::Json;
use axum::extract::State;
use quorate::{CallError, Client, Node};
use serde::Deserialize;

use crate::error::Unavailable;
use crate::sessions::User;

pub const QUEUE: &str = "jobs";
const GROUP: &str = "workers";
/// Jobs are reclaimed by their age, so all workers can share one name.
const CONSUMER: &str = "worker";
pub const JOB_TIMEOUT_MS: u64 = 5000;

/// A job's id, and its fields.
type Entry = (String, HashMap<String, String>);

#[derive(Deserialize)]
pub struct Job {
    pub text: String,
}

/// Returns the job's id, once a majority of the instances has the job on disk.
pub async fn submit(
    State(node): State<Node>,
    User(user): User,
    Json(job): Json<Job>,
) -> Result<String, Unavailable> {
    Ok(node.client().call(("XADD", QUEUE, "*", "user", user, "text", job.text)).await?)
}

/// Returns the results of the user's finished jobs, by id.
pub async fn results(
    State(node): State<Node>,
    User(user): User,
) -> Result<Json<HashMap<String, String>>, Unavailable> {
    Ok(Json(node.client().call(("HGETALL", format!("results:{user}"))).await?))
}

/// Runs jobs until a command fails.
pub async fn work(client: Client) -> Result<(), CallError> {
    loop {
        let Some((id, mut job)) = next(&client).await? else { continue };
        let [user, text] = ["user", "text"].map(|field| job.remove(field).unwrap_or_default());
        // The work. It must be safe to repeat.
        let result = text.to_uppercase();
        let store = ("HSET", format!("results:{user}"), &id, result);
        let () = client.atomic((store, ("XACK", QUEUE, GROUP, &id), ("XDEL", QUEUE, &id))).await?;
    }
}

/// Takes a job that another worker has abandoned, or else waits a while for a new one.
pub async fn next(client: &Client) -> Result<Option<Entry>, CallError> {
    let claim = ("XAUTOCLAIM", QUEUE, GROUP, CONSUMER, JOB_TIMEOUT_MS, 0, "COUNT", 1);
    match client.call::<((), Vec<Entry>, ())>(claim).await {
        Ok(((), mut abandoned, ())) if !abandoned.is_empty() => return Ok(abandoned.pop()),
        Ok(_) => {}
        Err(error) if error.code() == Some("NOGROUP") => {
            client.call::<()>(("XGROUP", "CREATE", QUEUE, GROUP, 0, "MKSTREAM")).await?;
        }
        Err(error) => return Err(error),
    }
    let read =
        ("XREADGROUP", "GROUP", GROUP, CONSUMER, "COUNT", 1, "BLOCK", JOB_TIMEOUT_MS, "STREAMS", QUEUE, ">");
    let mut new: HashMap<String, Vec<Entry>> = client.call(read).await?;
    Ok(new.remove(QUEUE).and_then(|mut entries| entries.pop()))
}
