//! The request loop of a workload client.

use std::thread;
use std::time::Duration;

use quorate_history::Operation;

use crate::client::Client;
use crate::generator::{Generator, Workload};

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
        thread::sleep(Duration::from_micros(generator.below(pause as u64 + 1)));
    }
    client.into_operations()
}
