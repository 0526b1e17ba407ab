//! When the leader's heartbeats go out, and when a follower looks whether it still gets any.
//!
//! openraft has one timer for both, five times as fast as heartbeats are, on every node: most of what an idle node would wake
//! up for. Here it runs only while it decides something, which is where no leader has been heard of lately. A leader's
//! heartbeats are set off one by one, and further apart while nothing is written and a quorum answers them.
//!
//! Invariant: openraft's timer runs when a follower's lease is over. Its election timeout begins only then, so elections
//! begin when they would with that timer alone, unless they are backing off (`adapters/election_backoff.rs`).
//!
//! Called by: its own task.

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

/// Heartbeats of an idle leader within the time after which it is replaced.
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
    // The last entry, and since when it is that.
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

/// The time between two heartbeats, when nothing has been written for `still`, and a quorum has `answered` one that was
/// sent so long ago. A leader that is alone has no answers.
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
        // The heartbeat, for how long nothing was written, the age of the last answer, and the pause.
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
