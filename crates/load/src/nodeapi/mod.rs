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
use std::sync::Arc;

use rand::RngExt;
use tokio::time::{Instant, sleep_until};

use crate::connection::{Attempts, Connection, Target};
use crate::keys::{filler, seeded};
use crate::pace::{Budget, Schedule};
use crate::tally::{Names, micros};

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
    send(&["SET", &format!("{prefix}tokkey:xfer:str"), &config[..64]]);
    send(&["SET", CLUSTER_MASTER, "node-1", "NX"]);
    let replies = connection.exchange(count, target.timeout).await?;
    match replies.iter().find_map(|reply| reply.error()) {
        None => Ok(()),
        Some(error) => Err(io::Error::other(String::from_utf8_lossy(error).into_owned())),
    }
}

/// Runs connection `number` out of `total` until the run is over, starting with the address at this index.
pub(crate) async fn run(
    site: Rc<Site>,
    budget: Budget,
    (number, total): (usize, usize),
    rate: Option<f64>,
    seed: u64,
    address: usize,
) {
    let run = Arc::clone(&site.run);
    let mut schedule = Schedule::new(rate, number, total, run.started);
    let mut rng = seeded(seed, number as u64 + 1);
    let mut from = address;
    let mut first = true;
    while Instant::now() < run.end() && !budget.is_empty() {
        let mut attempts = Attempts::default();
        let opened = Connection::open_any(&site.target, from, || run.end(), &mut attempts).await;
        site.tally.borrow_mut().connected(attempts.failed, first);
        let Some((connection, address)) = opened else { return };
        schedule.freed(if first { run.started } else { Instant::now() });
        first = false;
        let mut client = Client { site: Rc::clone(&site), connection, rng: rng.clone(), address, errors: 0 };
        let lost = client.work(&mut schedule, &budget).await.is_err();
        rng = client.rng;
        let mut tally = site.tally.borrow_mut();
        tally.bytes_sent += client.connection.bytes_sent();
        tally.bytes_received += client.connection.bytes_received();
        if !lost {
            return;
        }
        from = address + 1;
    }
}

impl Client {
    /// Performs operations as they become due. An error means that the connection is broken.
    async fn work(&mut self, schedule: &mut Schedule, budget: &Budget) -> io::Result<()> {
        let run = Arc::clone(&self.site.run);
        loop {
            let due = loop {
                let now = Instant::now();
                if now >= run.end() || budget.is_empty() {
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
            let mut tally = self.site.tally.borrow_mut();
            if run.is_measuring(now) {
                if let Some(late) = due.late {
                    tally.late(late);
                }
                let count = &mut tally.operations[kind];
                match result {
                    Ok(()) => {
                        count.record_latency(micros(now - due.from.min(now)));
                        if self.errors == errors { count.ok += 1 } else { count.errors += 1 }
                    }
                    Err(_) => count.unknown += 1,
                }
            }
            drop(tally);
            result?;
        }
    }
}
