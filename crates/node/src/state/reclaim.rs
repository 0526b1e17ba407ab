//! Frees large dropped values on a thread of its own, so that `UNLINK`, `FLUSHALL` and the expiry of
//! huge values stall nobody.
//!
//! Invariant: freeing has no effect that anyone can see, so its order and time are free. The queue is
//! bounded by what apply drops meanwhile, which has been counted as freed already.
//!
//! Called by: the apply task. Under simulation ([`Reclaimer::inline`]) values are dropped at once.

use std::sync::mpsc;

use quorate_keyspace::Garbage;

use crate::clients::node_memory::{Counted, Counter};

/// Where dropped values go.
#[derive(Clone)]
pub(crate) struct Reclaimer {
    queue: Option<mpsc::Sender<Counted<Vec<Garbage>>>>,
}

impl Reclaimer {
    /// Starts the thread; it ends with the last clone.
    pub(crate) fn threaded() -> std::io::Result<Reclaimer> {
        let (queue, garbage) = mpsc::channel::<Counted<Vec<Garbage>>>();
        std::thread::Builder::new().name("quorate-reclaim".into()).spawn(move || {
            garbage.into_iter().for_each(drop);
        })?;
        Ok(Reclaimer { queue: Some(queue) })
    }

    /// Drops everything on the spot.
    pub(crate) fn inline() -> Reclaimer {
        Reclaimer { queue: None }
    }

    /// Whether everything happens on the spot, as in a simulation.
    pub(crate) fn is_inline(&self) -> bool {
        self.queue.is_none()
    }

    /// Has the values freed. They count in `pending` until then.
    pub(crate) fn free(&self, values: Vec<Garbage>, pending: &Counter) {
        if let Some(queue) = self.queue.as_ref().filter(|_| !values.is_empty()) {
            // Without its thread the values come back in the error and are dropped here.
            let _rest = queue.send(pending.count(1, values));
        }
    }
}
