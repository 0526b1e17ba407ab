//! How a node knows that it is up to date while nothing is written.
//!
//! Each stamp in the log tells a node two things: what time it is, and that its state is no older than that. An idle leader
//! makes hardly any, as each costs a write on every disk. So a node whose log stands still asks for a read barrier now and
//! then. It tells the same, and touches no disk.
//!
//! What it leaves to others: barriers ([`crate::replication::barrier`]), and what follows for a local read (`node::backend`).
//!
//! Invariant: all that was acknowledged anywhere before the time that is noted here has been applied on this node.
//!
//! Called by: its own task (`run`), connection tasks (`is_within`).

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::membership::level::STAMPS_DECIDE;
use crate::replication::barrier::Source;

/// The longest and the shortest time between two questions.
const PAUSE_MAX: Duration = Duration::from_secs(1);
const PAUSE_MIN: Duration = Duration::from_millis(50);
/// So many questions fit into the age that a local read may have. The first after a write comes up to two pauses later.
const QUESTIONS_PER_STALENESS: u32 = 4;

/// When this node was last known to be up to date, other than by a stamp.
#[derive(Debug, Default)]
pub(crate) struct Contact(Mutex<Option<Instant>>);

impl Contact {
    /// Whether this node has applied all that was acknowledged so long ago.
    pub(crate) fn is_within(&self, span: Duration) -> bool {
        self.0.lock().is_some_and(|asked| asked.elapsed() <= span)
    }

    /// Asks while the log stands still, until it is dropped. `staleness_max` is what local reads allow.
    pub(crate) async fn run(&self, source: Source, staleness_max: Duration) {
        let pause = (staleness_max / QUESTIONS_PER_STALENESS).clamp(PAUSE_MIN, PAUSE_MAX);
        let mut rounds = source.peers.transport().rounds().every(pause);
        let mut clock = source.shared.clock();
        loop {
            rounds.tick().await;
            let before = std::mem::replace(&mut clock, source.shared.clock());
            // Below that level the leader makes ticks, for the sake of older nodes.
            if before == clock && source.shared.level() >= STAMPS_DECIDE {
                let _asked_again = timeout(PAUSE_MAX, self.ask(&source)).await;
            }
        }
    }

    async fn ask(&self, source: &Source) {
        let asked = Instant::now();
        let Some(barrier) = source.ask(false).await else { return };
        source.leader.time.keep_up(barrier.time);
        source.shared.wait_applied(barrier.index).await;
        *self.0.lock() = Some(asked);
    }
}
