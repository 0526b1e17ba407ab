//! A thread that repeats the leader's heartbeats while the consensus thread is busy.
//!
//! Consensus runs on one thread. Receiving, checksumming, reading or freeing a very large entry can occupy it for longer
//! than the election timeout, above all on a busy host. The leader is slow then, not down. So when that thread has not
//! reported for half an election timeout, this one resends the last heartbeat to each peer.
//!
//! Invariants:
//! - A peer sees nothing but a duplicate of an earlier heartbeat, which Raft tolerates. The replies are discarded, so they
//!   extend no lease.
//! - It stands in for at most [`COVER_FACTOR`] election timeouts. A leader that hangs for longer is replaced.
//!
//! Called by: the heartbeat task (`start`, `alive`, `retire`) and the heartbeat RPC (`sent`). A simulation has no threads,
//! and nothing blocks there.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use quorate_storage::NodeId;

use crate::{
    RaftOptions,
    transport::Link,
    wire::{
        frame::{Class, Frame},
        message,
    },
};

/// For how many election timeouts the thread stands in.
const COVER_FACTOR: u32 = 10;
/// No call has this id, so the reply finds no receiver.
const UNUSED_CALL_ID: u64 = 0;

#[derive(Default)]
pub(crate) struct Standby(Arc<Inner>);

#[derive(Default)]
struct Inner {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    is_running: bool,
    /// When the consensus thread last reported, if this node leads.
    alive: Option<Instant>,
    /// The last heartbeat to each peer, and when it was sent.
    heartbeats: BTreeMap<NodeId, (Link, Bytes, Instant)>,
}

/// Ends the thread when it is dropped.
pub(crate) struct Running(Arc<Inner>);

impl Drop for Running {
    fn drop(&mut self) {
        *self.0.state.lock() = State::default();
        self.0.changed.notify_one();
    }
}

impl Standby {
    /// Starts the thread. The node works without it.
    pub(crate) fn start(&self, options: &RaftOptions) -> Option<Running> {
        self.0.state.lock().is_running = true;
        let running = Running(Arc::clone(&self.0));
        let (inner, interval, election) = (Arc::clone(&self.0), options.heartbeat, options.election_max);
        let thread = std::thread::Builder::new().name("quorate-standby".to_owned());
        let spawned = thread.spawn(move || inner.run(interval, election)).inspect_err(|error| {
            tracing::warn!(%error, "cannot start the standby heartbeat thread; very large requests may cause elections");
        });
        spawned.ok().map(|_| running)
    }

    /// This node leads, and its consensus thread is running.
    pub(crate) fn alive(&self) {
        let mut state = self.0.state.lock();
        if state.is_running && state.alive.replace(Instant::now()).is_none() {
            self.0.changed.notify_one();
        }
    }

    /// This node does not lead.
    pub(crate) fn retire(&self) {
        let mut state = self.0.state.lock();
        state.alive = None;
        state.heartbeats.clear();
    }

    /// This heartbeat is being sent.
    pub(super) fn sent(&self, to: NodeId, link: &Link, body: &Bytes) {
        let mut state = self.0.state.lock();
        if state.is_running {
            state.heartbeats.insert(to, (link.clone(), body.clone(), Instant::now()));
        }
    }
}

impl Inner {
    fn run(&self, interval: Duration, election: Duration) {
        let mut state = self.state.lock();
        while state.is_running {
            let Some(alive) = state.alive else {
                self.changed.wait(&mut state);
                continue;
            };
            // Heartbeats that the leader had stopped on purpose stay stopped.
            state.heartbeats.retain(|_, (_, _, sent)| *sent + election > alive);
            let blocked = alive.elapsed();
            if (election / 2..election * COVER_FACTOR).contains(&blocked) {
                for (link, body, _) in state.heartbeats.values() {
                    let frame = Frame::new(Class::Request, message::APPEND, UNUSED_CALL_ID, body.clone());
                    // A broken or congested connection is left to the consensus thread.
                    let _ = link.try_send(frame);
                }
            }
            self.changed.wait_for(&mut state, (election / 2).saturating_sub(blocked).max(interval));
        }
    }
}
