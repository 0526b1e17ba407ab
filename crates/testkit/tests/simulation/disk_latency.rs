//! Simulated latency of durable writes. The node keeps running meanwhile, as it does with a real log thread.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_storage::Later;
use tokio::sync::watch;

use crate::world::Seeds;

#[derive(Debug)]
pub(crate) struct DiskLatency {
    seeds: Arc<Seeds>,
    /// The minimum and maximum latency.
    latency: Mutex<(Duration, Duration)>,
    /// No write completes while this is set.
    is_hung: watch::Sender<bool>,
}

impl DiskLatency {
    /// Leaks the value, since the process runs only one seed.
    pub(crate) fn new(seeds: &Arc<Seeds>, most: Duration) -> &'static DiskLatency {
        let pace = DiskLatency {
            seeds: Arc::clone(seeds),
            latency: Mutex::new((Duration::ZERO, most)),
            is_hung: watch::Sender::new(false),
        };
        Box::leak(Box::new(pace))
    }

    pub(crate) fn set(&self, most: Duration) {
        self.set_between(Duration::ZERO, most);
    }

    pub(crate) fn set_between(&self, least: Duration, most: Duration) {
        *self.latency.lock() = (least, most);
    }

    pub(crate) fn set_hung(&self, is_hung: bool) {
        self.is_hung.send_replace(is_hung);
    }
}

impl Later for DiskLatency {
    fn run(&self, work: Box<dyn FnOnce() + Send>) {
        let (least, most) = *self.latency.lock();
        let pause = least + Duration::from_micros(self.seeds.below((most - least).as_micros() as u64));
        let mut is_hung = self.is_hung.subscribe();
        tokio::spawn(async move {
            tokio::time::sleep(pause).await;
            while *is_hung.borrow_and_update() {
                is_hung.changed().await.expect("the sender is never dropped");
            }
            work();
        });
    }
}
