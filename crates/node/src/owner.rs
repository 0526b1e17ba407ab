//! The application's hold on a node: the node stops once nothing that the application has refers to it.
//!
//! Invariant: the node's own tasks have no [`Owner`], and an `Owner` keeps no stopped node in memory.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::node::Frontends;

/// The directories of dropped nodes, each with a token that is cancelled once its node has stopped.
static DROPPED: Mutex<Vec<(PathBuf, CancellationToken)>> = Mutex::new(Vec::new());

/// Part of every handle, client, lock, watch, subscription and connection.
#[derive(Debug, Clone)]
pub(crate) struct Owner {
    _stop: Arc<StopOnDrop>,
}

#[derive(Debug)]
struct StopOnDrop {
    data_dir: PathBuf,
    dropped: CancellationToken,
    stopped: CancellationToken,
}

impl Owner {
    pub(crate) fn new(engine: &quorate_engine::Node, frontends: &Arc<Frontends>, data_dir: &Path) -> Owner {
        let (dropped, stopped) = (CancellationToken::new(), CancellationToken::new());
        let (node, frontends, signals) =
            (engine.clone(), frontends.clone(), (dropped.clone(), stopped.clone()));
        engine.spawn_detached(async move {
            let (dropped, _stopped) = (signals.0, signals.1.drop_guard());
            if dropped.run_until_cancelled(frontends.stopped(&node)).await.is_none() {
                frontends.stop(&node).await;
            }
        });
        Owner { _stop: Arc::new(StopOnDrop { data_dir: absolute(data_dir), dropped, stopped }) }
    }
}

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        let mut all = DROPPED.lock();
        all.push((std::mem::take(&mut self.data_dir), self.stopped.clone()));
        all.retain(|(_, stopped)| !stopped.is_cancelled());
        drop(all);
        self.dropped.cancel();
    }
}

/// Waits until no dropped node of this process is still stopping in this directory.
pub(crate) async fn until_released(data_dir: &Path) {
    let data_dir = absolute(data_dir);
    let stopping = DROPPED.lock().clone().into_iter().filter(|(other, _)| *other == data_dir);
    for (_, stopped) in stopping {
        stopped.cancelled().await;
    }
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.into())
}
