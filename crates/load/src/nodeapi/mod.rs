//! A workload that models how the NodeAPI of Aspera HSTS, a file-transfer server, uses its store.
//!
//! ```text
//!  profile ──► operations and their rates          outcomes ──► ledger ──► verify ──► lost? duplicated?
//!     └──► clients (one task per connection) ──► operations, transfers ──► client (batches) ──► a node
//! ```
//!
//! Key names and commands are the model's own, but have the original's types, sizes, batches and rates. A client waits
//! for each batch before it sends the next, as the original's library does.

mod client;
mod ledger;
mod maintenance;
mod operations;
mod profile;
mod transfers;
mod verify;

use std::io;
use std::rc::Rc;

use rand::RngExt;
use tokio::time::{Instant, sleep_until};

use crate::connection::{Connection, Target};
use crate::keys::{filler, seeded};
use crate::pace::Schedule;
use crate::tally::{Names, micros};
use crate::worker::Worker;

pub(crate) use self::client::{BATCHES, Site, State};
pub(crate) use self::ledger::Ledger;
pub(crate) use self::profile::{PROFILES, Profile};
pub(crate) use self::verify::{Baseline, Verified, verify};

use self::client::Client;
use self::operations::{CLUSTER_MASTER, KeyNames as Keys, TENANTS};
use self::profile::OPERATIONS;

/// Returns the names of the site's request and operation kinds.
pub(crate) fn names() -> Names {
    Names {
        requests: BATCHES.iter().map(ToString::to_string).collect(),
        operations: OPERATIONS.iter().map(|(_, name)| (*name).to_owned()).collect(),
    }
}

/// Returns an empty ledger.
pub(crate) fn ledger() -> Ledger {
    Ledger::new(TENANTS)
}

/// Writes the site's initial data: tenants, permissions and keys.
pub(crate) async fn prepare(target: &Target, prefix: &str, connection: &mut Connection) -> io::Result<()> {
    let keys = Keys(prefix);
    let config = String::from_utf8(filler(2000, 1)).expect("the filler is text");
    let mut count = 0;
    let mut send = |args: &[&str]| {
        connection.codec().queue(args);
        count += 1;
    };
    for tenant in 0..TENANTS {
        let secret = format!("secret-{tenant}");
        send(&["HSET", &keys.tenant(tenant), "secret", &secret, "config", &config]);
    }
    for folder in 0..100 {
        send(&["HSET", &keys.permissions(folder), "group:all", "view", "user:admin", "edit"]);
    }
    send(&["SET", &keys.token_key(), &config[..64]]);
    send(&["SET", CLUSTER_MASTER, "node-1", "NX"]);
    connection.exchange(count, target.timeout).await?.check()
}

/// Runs connection `number` until the run is over.
pub(crate) async fn run(site: Rc<Site>, number: usize) {
    let mut rng = seeded(site.plan().seed, number as u64 + 1);
    let drive = async |connection: Connection, address: usize, schedule: &mut Schedule| {
        let mut client = Client { site: Rc::clone(&site), connection, rng: rng.clone(), address, errors: 0 };
        let result = client.work(&site.worker, schedule).await;
        rng = client.rng;
        (client.connection, result)
    };
    site.worker.keep_connected(number, drive).await;
}

impl Client {
    /// Performs operations as they become due. An error means that the connection is broken.
    async fn work(&mut self, worker: &Worker, schedule: &mut Schedule) -> io::Result<()> {
        let Worker { run, budget, tally, .. } = worker;
        loop {
            let due = loop {
                let now = Instant::now();
                if !worker.is_running(now) {
                    return Ok(());
                }
                match schedule.take(now) {
                    Some(due) => break due,
                    None => sleep_until(schedule.next().unwrap_or(now).min(run.end())).await,
                }
            };
            if !budget.take() {
                return Ok(());
            }
            let kind = self.site.profile.pick(self.rng.random());
            let errors = self.errors;
            let result = self.perform(OPERATIONS[kind].0).await;
            let now = Instant::now();
            schedule.freed(now);
            if run.is_measuring(now) {
                let mut tally = tally.borrow_mut();
                if let Some(late) = due.late {
                    tally.late(late);
                }
                let count = &mut tally.operations[kind];
                match result {
                    Ok(()) => count.record(micros(now - due.from.min(now)), self.errors != errors),
                    Err(_) => count.unknown += 1,
                }
            }
            result?;
        }
    }
}
