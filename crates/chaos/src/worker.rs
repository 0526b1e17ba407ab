//! The request loop of a workload client.

use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use quorate_history::Operation;

use crate::Run;
use crate::client::Client;
use crate::generator::{Generator, Workload};

/// How often a pausing client checks whether a burst has begun.
const BURST_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Sends requests until the workload is over, and returns the recorded operations.
pub(crate) fn work(mut client: Client<'_>, workload: Workload) -> Vec<Operation> {
    let options = &client.run.options;
    let pause = 2e6 / options.rate.max(0.001);
    let seed = options.seed.wrapping_mul(1 << 20).wrapping_add(client.number.into());
    let mut generator = Generator::new(workload, seed, &client.run.shared);
    while !client.run.should_stop() {
        if let Some(action) = generator.next_action() {
            let reply = client.perform(action.clone());
            generator.observe(&action, reply.as_ref());
        }
        sleep_unless_bursting(client.run, Duration::from_micros(generator.below(pause as u64 + 1)));
    }
    client.into_operations()
}

fn sleep_unless_bursting(run: &Run, mut remaining: Duration) {
    while !remaining.is_zero() && !run.is_bursting.load(Ordering::Relaxed) {
        let step = remaining.min(BURST_POLL_INTERVAL);
        thread::sleep(step);
        remaining -= step;
    }
}
