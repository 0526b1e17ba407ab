//! The task that triggers the leader's heartbeats and gates a follower's election timer.
//!
//! openraft has one timer for both, which ticks five times per heartbeat on every node and would cause most wake-ups of
//! an idle one. So it runs only while no leader has been heard recently. This task triggers each heartbeat itself, less
//! often while nothing is written and a quorum responds.
//!
//! Invariant: openraft's timer is running when its leader lease expires on a follower. The election timeout starts only
//! then, so elections begin as early as with that timer alone, except during an election backoff.

use std::{sync::Arc, time::Duration};

use openraft::{Instant as _, async_runtime::WatchReceiver as _};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use crate::{
    AlignedTicker, Leadership, RaftOptions,
    adapters::{ORaft, Shared},
};

/// Heartbeats of an idle leader per election timeout.
const IDLE_HEARTBEATS: u32 = 4;

/// Runs until it is dropped, or Raft has stopped.
pub(crate) async fn run(
    raft: ORaft,
    shared: Arc<Shared>,
    rounds: AlignedTicker,
    mut leadership: watch::Receiver<Leadership>,
) {
    let options = &shared.options;
    let mut next = Instant::now();
    // The last index, and since when it is unchanged.
    let mut last = (shared.commit_notices.last_entry(), next);
    let _standby = shared.executor.has_threads().then(|| shared.standby.start(options));
    let (mut wake, mut is_timer_running) = (next, false);
    loop {
        let now = Instant::now();
        let leads = leadership.borrow_and_update().leader_is_me;
        wake = if leads {
            is_timer_running = false;
            raft.runtime_config().tick(false);
            shared.election_backoff.reset();
            shared.standby.alive();
            if next <= now {
                let entry = shared.commit_notices.last_entry();
                last = if entry == last.0 { last } else { (entry, now) };
                let answered = raft.data_metrics().borrow_watched().last_quorum_acked.map(|at| at.elapsed());
                next = rounds.next(heartbeat_interval(options, now - last.1, answered));
                if raft.trigger().heartbeat().await.is_err() {
                    return;
                }
            }
            next
        } else {
            let late = shared.failure_detector.last_heartbeat().map(|heard| heard + options.election_max);
            let late = late.filter(|late| *late > now);
            // After a pause of this thread, the leader's heartbeats may be waiting in the socket: read them first.
            let was_paused = !is_timer_running && now > wake + options.heartbeat;
            is_timer_running = late.is_none();
            raft.runtime_config().elect(!was_paused && !shared.election_backoff.is_waiting());
            raft.runtime_config().tick(is_timer_running);
            shared.standby.retire();
            late.unwrap_or(now + options.heartbeat)
        };
        tokio::select! {
            () = sleep_until(wake) => {}
            changed = leadership.changed() => if changed.is_err() { return },
        }
    }
}

/// Returns the heartbeat interval. `idle_for` is the time since the last write, and `since_quorum_ack` the age of the
/// last heartbeat that a quorum acknowledged, which a single voter does not have.
fn heartbeat_interval(
    options: &RaftOptions,
    idle_for: Duration,
    since_quorum_ack: Option<Duration>,
) -> Duration {
    let idle = options.heartbeat.max(options.election_max / IDLE_HEARTBEATS);
    let is_answered = since_quorum_ack.is_none_or(|since| since < idle + options.heartbeat);
    if idle_for >= options.election_max && is_answered { idle } else { options.heartbeat }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeats_are_rare_only_while_nothing_is_written_and_none_is_lost() {
        let millis = Duration::from_millis;
        // The configured interval, the idle time, the age of the last acknowledgement, and the expected interval.
        let cases = [
            (50, 0, Some(50), 50),
            (50, 499, Some(50), 50),
            (50, 500, Some(50), 125),
            (50, 9_000, Some(125), 125),
            (50, 9_000, Some(250), 50),
            (50, 9_000, None, 125),
            (150, 9_000, Some(150), 150),
        ];
        for (heartbeat, still, answered, expected) in cases {
            let options = RaftOptions { heartbeat: millis(heartbeat), ..RaftOptions::default() };
            let found = heartbeat_interval(&options, millis(still), answered.map(millis));
            assert_eq!(found, millis(expected), "{heartbeat} {still} {answered:?}");
        }
    }
}
