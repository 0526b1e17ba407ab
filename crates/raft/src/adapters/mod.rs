//! The adapters between openraft, [`crate::protocol`] and the outside world: all of consensus that does I/O.
//!
//! [`log`], [`machine`], [`network`] and [`runtime`] implement openraft's traits, [`service`] answers its RPCs, and
//! [`tasks`] run in the background. Their state is in three independent parts, [`Storage`], [`Elections`] and
//! [`Replication`], and each holds the ones that it needs. [`Consensus`] is the running openraft node on top of them.

mod append_stream;
pub(crate) mod backlog;
mod commit_notices;
mod completions;
mod consensus;
mod durability;
mod elections;
mod heartbeat;
mod lending;
pub(crate) mod log;
pub(crate) mod machine;
pub(crate) mod network;
mod payloads;
mod peer_traffic;
mod replay;
mod replication;
pub(crate) mod runtime;
pub(crate) mod service;
mod snapshot_pacing;
pub(crate) mod snapshot_stream;
mod snapshot_transfer;
mod space;
mod standby;
mod storage;
pub(crate) mod tasks;
mod window;

use quorate_service::Blocking;
use quorate_storage::Executor;
use tokio::sync::oneshot;

pub(crate) use self::{
    consensus::Consensus, durability::Durability, elections::Elections, replication::Replication,
    storage::Storage,
};

/// Returns tokio's time, which tests and simulations control, in the form that [`crate::protocol`] takes.
pub(crate) fn now() -> std::time::Instant {
    tokio::time::Instant::now().into_std()
}

/// Runs blocking work on tokio's blocking pool, or as the simulation's executor schedules it.
pub(crate) async fn blocking<T: Send + 'static>(
    executor: Executor,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    match executor {
        Executor::Thread => Blocking::Threads.run(work).await,
        Executor::Inline => Blocking::Inline.run(work).await,
        Executor::Later(later) => {
            let (done, value) = oneshot::channel();
            later.run(Box::new(move || drop(done.send(work()))));
            // The sender is dropped only when the simulated process ends.
            let Ok(value) = value.await else { return std::future::pending().await };
            value
        }
    }
}

#[cfg(test)]
mod openraft_tests;
#[cfg(test)]
mod tests;
