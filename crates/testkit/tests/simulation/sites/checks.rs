//! The invariants of a site run that hold after every tick:
//!
//! - One cluster id has one history: its nodes have one lineage, and one state at each index.
//! - A fenced node acknowledges no further write of its old cluster, also after restarts.
//! - No node fails, unless its disk has.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_engine::session::Backend as _;
use quorate_engine::take_over::TakeOverState;
use quorate_engine::{Node, Phase};
use quorate_recovery::Lineage;
use quorate_settings::ClusterId;

use super::hosts::{Host, Write};
use crate::history::SharedRecord;
use crate::sim;

/// The digest of every so many entries is compared. It reads all data.
const DIGEST_STRIDE: u64 = 16;

#[derive(Default)]
pub(super) struct Checks {
    lineages: BTreeMap<ClusterId, Option<Lineage>>,
    digests: BTreeMap<(ClusterId, u64), u64>,
    /// The last state and applied index of each node.
    seen: BTreeMap<u32, (TakeOverState, u64)>,
    /// When each node was first seen to be fenced, by its number and its cluster.
    fenced: BTreeMap<(u32, ClusterId), Duration>,
    /// When each successor was first seen to be committed.
    pub(super) committed: BTreeMap<ClusterId, Duration>,
    checked_writes: usize,
}

impl Checks {
    pub(super) fn check(
        &mut self,
        hosts: &BTreeMap<u32, Host>,
        writes: &[Write],
        record: &SharedRecord,
    ) -> Result<(), String> {
        for (number, host) in hosts.iter().filter(|(_, host)| !host.disk.is_powered_off()) {
            let Some(node) = host.node() else { continue };
            if let Phase::Failed(error) = &*node.phase().borrow() {
                return Err(format!("node {number} has failed: {error}"));
            }
            let (status, applied) = (node.take_over_status(), node.applied());
            let (state_before, applied_before) =
                self.seen.insert(*number, (status.state, applied)).unwrap_or_default();
            if status.state != state_before {
                record
                    .lock()
                    .note_now(format_args!("node {number} is {:?}: {}", status.state, status.detail));
            }
            match (status.state, status.successor) {
                (TakeOverState::Fenced, _) if status.state != state_before => {
                    self.fenced
                        .entry((*number, host.cluster().unwrap_or(ClusterId::NONE)))
                        .or_insert(sim::now());
                }
                (TakeOverState::Forming | TakeOverState::Done, Some(successor)) => {
                    self.committed.entry(successor).or_insert(sim::now());
                }
                _ => {}
            }
            let is_due = applied != applied_before && (applied_before == 0 || applied % DIGEST_STRIDE == 0);
            if let Some(cluster) = is_due.then(|| host.cluster()).flatten().filter(|_| applied > 0) {
                self.check_history(*number, cluster, &node)?;
            }
        }
        for write in &writes[std::mem::replace(&mut self.checked_writes, writes.len())..] {
            if self.fenced.get(&(write.node, write.cluster)).is_some_and(|since| write.sent >= *since) {
                return Err(format!("node {} acknowledged a write after it was fenced", write.node));
            }
        }
        Ok(())
    }

    fn check_history(&mut self, number: u32, cluster: ClusterId, node: &Node) -> Result<(), String> {
        let Some((index, digest)) = node.digest() else { return Ok(()) };
        let has_lineage = *self.lineages.entry(cluster).or_insert(node.lineage()) == node.lineage();
        if !has_lineage || *self.digests.entry((cluster, index)).or_insert(digest) != digest {
            return Err(format!(
                "cluster {cluster} has two histories: node {number} differs at entry {index}"
            ));
        }
        Ok(())
    }
}

/// Returns the keys in a node's applied state.
pub(super) fn keys_of(node: &Node) -> BTreeSet<String> {
    node.with_state(|state| {
        let keys = state.keyspace.dbs().flat_map(|(_, db)| db.iter(state.clock));
        keys.map(|(key, _)| String::from_utf8_lossy(key).into_owned()).collect()
    })
}
