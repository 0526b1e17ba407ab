//! The task that triggers the leader's heartbeats and gates a follower's election timer.
//!
//! openraft has one timer for both, which ticks five times per heartbeat on every node and would cause most wake-ups of
//! an idle one. So it runs only while no leader has been heard recently. This task triggers each heartbeat itself, less
//! often while nothing is written and a quorum responds.
//!
//! Invariant: openraft's timer is running when its leader lease expires on a follower. The election timeout starts only
//! then, so elections begin as early as with that timer alone, except during an election backoff.

use std::sync::Arc;

use openraft::{Instant as _, async_runtime::WatchReceiver as _};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use crate::{AlignedTicker, Leadership, adapters::Consensus, protocol::heartbeat};

/// Runs until it is dropped, or Raft has stopped.
pub(crate) async fn run(
    raft: Arc<Consensus>,
    ticker: AlignedTicker,
    mut leadership: watch::Receiver<Leadership>,
) {
    let Consensus { options, storage, elections, replication, .. } = &*raft;
    let mut next = Instant::now();
    // The last index, and since when it is unchanged.
    let mut last = (replication.commit_notices.last_entry(), next);
    let _standby = storage.executor.has_threads().then(|| replication.standby.start(options));
    let (mut wake, mut is_timer_running) = (next, false);
    loop {
        let now = Instant::now();
        let leads = leadership.borrow_and_update().leader_is_me;
        wake = if leads {
            is_timer_running = false;
            raft.runtime_config().tick(false);
            elections.backoff.lock().reset();
            replication.standby.alive();
            if next <= now {
                let entry = replication.commit_notices.last_entry();
                last = if entry == last.0 { last } else { (entry, now) };
                let since_ack = raft.data_metrics().borrow_watched().last_quorum_acked.map(|at| at.elapsed());
                next = ticker.next(heartbeat::interval(options, now - last.1, since_ack));
                if raft.trigger().heartbeat().await.is_err() {
                    return;
                }
            }
            next
        } else {
            let last_heartbeat = elections.detector.lock().last_heartbeat().map(Instant::from_std);
            let lease_end = last_heartbeat.map(|last| last + options.election_max).filter(|end| *end > now);
            // After a pause of this thread, the leader's heartbeats may be waiting in the socket: read them first.
            let was_paused = !is_timer_running && now > wake + options.heartbeat;
            is_timer_running = lease_end.is_none();
            raft.runtime_config().elect(!was_paused && !elections.backoff.lock().is_waiting(now.into_std()));
            raft.runtime_config().tick(is_timer_running);
            replication.standby.retire();
            lease_end.unwrap_or(now + options.heartbeat)
        };
        tokio::select! {
            () = sleep_until(wake) => {}
            changed = leadership.changed() => if changed.is_err() { return },
        }
    }
}
