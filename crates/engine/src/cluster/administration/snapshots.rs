//! On-demand snapshots of this node or of all nodes, for admin calls and backups. `quorate_raft` writes them.

use std::time::Duration;

use futures_util::future::join_all;
use quorate_raft::LogId;

use super::{CALL_TIMEOUT, Cluster, TIMESTAMP_TIMEOUT, done, failed, list};
use crate::membership::admin::{Call, Done, Refusal, RefusalKind};
use crate::membership::rules::reject;
use crate::requests::internal_requests;

/// How much older than the request a snapshot's timestamp may be.
const AGE_MAX: Duration = Duration::from_millis(250);

impl Cluster {
    /// Takes a snapshot and returns its last entry.
    pub(crate) async fn take_snapshot(&self) -> Result<LogId, quorate_raft::Error> {
        self.refresh_old_timestamp().await;
        self.raft.snapshot().await
    }

    /// The same for a snapshot that no client waits for, which is paced.
    pub(crate) async fn take_snapshot_in_background(&self) -> Result<LogId, quorate_raft::Error> {
        self.refresh_old_timestamp().await;
        self.raft.snapshot_in_background().await
    }

    /// Gives an idle log a new timestamp, if there is a leader. `LASTSAVE` and backups report the last one as their time.
    pub(crate) async fn refresh_old_timestamp(&self) {
        let age = self.leader.time.now().map_or(0, |now| now.since(self.shared.clock()));
        if age > AGE_MAX.as_millis() as i64 {
            // After the timeout, the old timestamp has to do.
            let _ =
                tokio::time::timeout(TIMESTAMP_TIMEOUT, internal_requests::refresh_timestamp(&self.batcher))
                    .await;
        }
    }

    pub(super) async fn snapshot(&self) -> Result<Done, Refusal> {
        let last = self.take_snapshot().await.map_err(failed)?;
        let mut message = format!("node {} has a snapshot up to entry {}", self.me.0, last.index);
        // With a quorum the rest of the log is merely newer than the request.
        let end = self.raft.durable();
        if end > last.index
            && self.raft.committed().is_none_or(|committed| committed.index < end)
            && !self.local.report().ready
        {
            message = format!(
                "{message}; its log continues to entry {end}, and may hold acknowledged writes. To \
                 include them, stop the node and run `quorate recover` on its data directory"
            );
        }
        Ok(done(message, vec![self.me.0]))
    }

    pub(super) async fn snapshot_all(&self) -> Result<Done, Refusal> {
        let nodes: Vec<_> = self.raft.members().nodes.keys().copied().collect();
        let calls = nodes.iter().map(|node| async {
            let call = Call::Snapshot { node: Some(node.0) };
            if *node == self.me {
                self.snapshot().await
            } else {
                self.peers.call(*node, &call, CALL_TIMEOUT).await
            }
        });
        let mut taken = Vec::new();
        let mut errors = Vec::new();
        for (node, result) in nodes.iter().zip(join_all(calls).await) {
            match result {
                Ok(_) => taken.push(node.0),
                Err(refusal) => errors.push(format!("node {}: {refusal}", node.0)),
            }
        }
        if taken.is_empty() {
            return Err(reject(RefusalKind::Unavailable, errors.join("; ")));
        }
        let mut message = format!("snapshots taken by {}", list(&taken));
        if !errors.is_empty() {
            message = format!("{message}; {}", errors.join("; "));
        }
        Ok(done(message, taken))
    }
}
