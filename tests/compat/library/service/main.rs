//! A web service whose instances replicate their own state: sessions, a job queue and a periodic report.
//!
//! Any instance serves any request, and one of three may fail. `docs/embedding.md` shows how to run it.

mod error;
mod jobs;
mod reports;
mod sessions;
#[cfg(test)]
mod tests;

use std::time::Duration;

use anyhow::{Context, Result, bail};
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::{get, post};
use quorate::{CallError, Client, Node};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

const RETRY_BACKOFF: Duration = Duration::from_millis(500);

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt().with_env_filter("info,openraft=error").init();
    let args: Vec<String> = std::env::args().collect();
    let [_, path, address] = &args[..] else { bail!("usage: service SETTINGS_FILE HTTP_ADDRESS") };
    let settings = std::fs::read_to_string(path).with_context(|| format!("cannot read {path}"))?;
    let listener = TcpListener::bind(address).await.with_context(|| format!("cannot bind {address}"))?;
    let mut terminate = signal(SignalKind::terminate())?;

    let server = quorate::serve(&settings).await?;
    let node = server.node();
    let routes = Router::new()
        .route("/ready", get(ready))
        .route("/session", post(sessions::create).get(sessions::show))
        .route("/jobs", post(jobs::submit).get(jobs::results))
        .with_state(node.clone());
    let http = axum::serve(listener, routes).with_graceful_shutdown(async move {
        terminate.recv().await;
    });

    tokio::select! {
        result = http => result?,
        result = server.stopped() => result?,
        () = keep_running(node, "worker", jobs::work) => {}
        () = keep_running(node, "reports", reports::publish) => {}
    }
    // Transfers leadership, and uploads the last writes to the archive.
    Ok(server.stop().await?)
}

/// The load balancer's health check. It fails on an instance that cannot reach a quorum.
async fn ready(State(node): State<Node>) -> Result<(), (StatusCode, String)> {
    node.readiness().map_err(|reason| (StatusCode::SERVICE_UNAVAILABLE, reason.to_string()))
}

/// Starts a background task once the node is ready, and again whenever it ends, as it does without a quorum.
async fn keep_running(node: &Node, name: &str, task: impl AsyncFn(Client) -> Result<(), CallError>) {
    loop {
        if node.readiness().is_ok()
            && let Err(error) = task(node.client()).await
        {
            tracing::warn!(name, %error, "restarting a task");
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}
