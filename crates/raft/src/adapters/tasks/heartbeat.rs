//! The task that triggers the leader's heartbeats and gates a follower's election timer.
//!
//! Heartbeats are less frequent while nothing is written and a quorum responds, which openraft's own timer cannot do.
//!
//! Invariant: elections are enabled when openraft's leader lease expires on a follower. The election timeout starts only
//! then, so the gate delays no election, except during an election backoff or after a pause of this thread.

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
    // Setting the switch wakes openraft's core.
    let enable_elections = |is_enabled| {
        if raft.runtime_config().is_elect_enabled() != is_enabled {
            raft.runtime_config().elect(is_enabled);
        }
    };
    loop {
        let now = Instant::now();
        let Leadership { term, leader_is_me, .. } = *leadership.borrow_and_update();
        wake = if leader_is_me {
            is_timer_running = false;
            elections.backoff.lock().reset(term);
            // A leader campaigns only if its leadership transfer has timed out.
            enable_elections(!elections.backoff.lock().is_waiting(now.into_std()));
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
            let is_waiting = was_paused || elections.backoff.lock().is_waiting(now.into_std());
            enable_elections(is_timer_running && !is_waiting);
            replication.standby.retire();
            lease_end.unwrap_or(now + options.heartbeat)
        };
        tokio::select! {
            () = sleep_until(wake) => {}
            changed = leadership.changed() => if changed.is_err() { return },
        }
    }
}
