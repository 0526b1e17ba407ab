//! The service's logic on temporary nodes.

use std::collections::HashMap;
use std::time::Duration;

use axum::Json;
use axum::extract::{FromRequestParts, State};
use axum::http::Request;
use quorate::Node;
use quorate::testing::cluster;

use crate::jobs::{self, JOB_TIMEOUT_MS, Job};
use crate::reports;
use crate::sessions::{self, Login, SESSION_TTL, User};

async fn user_of(node: &Node, token: &str) -> Option<String> {
    let request = Request::builder().header("authorization", format!("Bearer {token}")).body(()).unwrap();
    User::from_request_parts(&mut request.into_parts().0, node).await.ok().map(|user| user.0)
}

#[tokio::test]
async fn a_session_survives_a_failover_and_expires() {
    let cluster = cluster(3).await;
    let node = cluster.node();
    let token = sessions::create(State(node.clone()), Json(Login { user: "ada".into() })).await.unwrap();
    cluster.crash_leader().await;
    assert_eq!(user_of(node, &token).await.as_deref(), Some("ada"));
    cluster.advance(SESSION_TTL).await;
    assert_eq!(user_of(node, &token).await, None);
}

#[tokio::test]
async fn an_abandoned_job_goes_to_the_next_worker() {
    let cluster = cluster(1).await;
    let node = cluster.node();
    let job = Json(Job { text: "hello".into() });
    let id = jobs::submit(State(node.clone()), User("ada".into()), job).await.unwrap();
    let abandoned = jobs::next(&node.client()).await.unwrap().expect("the job");
    assert_eq!(abandoned.0, id);
    cluster.advance(Duration::from_millis(JOB_TIMEOUT_MS)).await;
    assert_eq!(jobs::next(&node.client()).await.unwrap(), Some(abandoned));
}

#[tokio::test]
async fn another_instance_continues_the_reports() {
    let cluster = cluster(3).await;
    let client = cluster.node().client();
    let next_token = async || {
        let read = ("XREAD", "BLOCK", 0, "STREAMS", "reports", "$");
        let streams: HashMap<String, Vec<(String, ())>> = client.call(read).await.unwrap();
        streams["reports"][0].0.split('-').next().unwrap().parse::<u64>().unwrap()
    };
    let first = tokio::select! {
        result = reports::publish(cluster.nodes()[1].client()) => panic!("{result:?}"),
        token = next_token() => token,
    };
    tokio::select! {
        result = reports::publish(cluster.nodes()[2].client()) => panic!("{result:?}"),
        () = async { while next_token().await <= first {} } => {}
    }
}
