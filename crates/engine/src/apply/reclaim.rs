//! Lazy free: drops large values on a separate thread, so that `UNLINK`, `FLUSHALL` and expiry stall no client.
//!
//! Freeing has no visible effect, so its order and timing do not matter. The queue is bounded by the data that apply
//! has removed meanwhile, which is already accounted as freed.

use std::sync::mpsc;

use quorate_keyspace::Garbage;

use crate::clients::memory::{Counted, Gauge};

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

    /// Returns a reclaimer that drops values at once, for simulations.
    pub(crate) fn inline() -> Reclaimer {
        Reclaimer { queue: None }
    }

    pub(crate) fn is_inline(&self) -> bool {
        self.queue.is_none()
    }

    /// Queues values to be freed. They count in `pending` until then.
    pub(crate) fn free(&self, values: Vec<Garbage>, pending: &Gauge) {
        if let Some(queue) = self.queue.as_ref().filter(|_| !values.is_empty()) {
            // Without its thread the values come back in the error and are dropped here.
            let _ = queue.send(pending.count(1, values));
        }
    }
}
