//! One client of the site. It sends batches of requests over its connection, and counts their outcomes.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;

use bytes::BytesMut;
use quorate_resp::encode_request;
use rand_xoshiro::SplitMix64;
use tokio::time::Instant;

use super::ledger::Ledger;
use super::profile::Profile;
use crate::connection::{Connection, Replies};
use crate::plan::Plan;
use crate::tally::micros;
use crate::worker::Worker;

/// The names under which batches are counted.
pub(crate) const BATCHES: [&str; 2] = ["read batch", "write batch"];

/// State shared by the clients of a thread.
pub(crate) struct Site {
    pub(crate) worker: Rc<Worker>,
    pub(crate) profile: Profile,
    /// This thread's index.
    pub(crate) thread: usize,
    pub(crate) state: Rc<RefCell<State>>,
}

impl Site {
    pub(super) fn plan(&self) -> &Plan {
        &self.worker.plan
    }

    /// The prefix of all keys.
    pub(super) fn prefix(&self) -> &str {
        &self.plan().dataset.keys.prefix
    }
}

/// The mutable state of a site.
#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) ledger: Ledger,
    /// The number of transfers started.
    pub(super) started: u64,
    /// Ledger indexes of the transfers that were acknowledged and have not ended.
    pub(super) active: Vec<usize>,
    /// The cursors of the pollers of changes and of events.
    pub(super) changes_token: u64,
    pub(super) events_token: u64,
}

impl State {
    /// Creates the initial state, with the given ledger.
    pub(crate) fn new(ledger: Ledger) -> Self {
        Self { ledger, ..Self::default() }
    }
}

/// Pipelined requests.
#[derive(Debug, Default)]
pub(super) struct Batch {
    bytes: BytesMut,
    count: usize,
    writes: bool,
}

impl Batch {
    /// Creates a read-only batch.
    pub(super) fn reads() -> Self {
        Self::default()
    }

    /// Creates a batch with at least one write.
    pub(super) fn writes() -> Self {
        Self { writes: true, ..Self::default() }
    }

    /// Appends a request of strings, and returns its index.
    pub(super) fn add(&mut self, args: &[&str]) -> usize {
        encode_request(args, &mut self.bytes);
        self.count += 1;
        self.count - 1
    }

    /// Appends a request, and returns its index.
    pub(super) fn add_bytes(&mut self, args: &[&[u8]]) -> usize {
        encode_request(args, &mut self.bytes);
        self.count += 1;
        self.count - 1
    }

    /// Appends an inline command, and returns its index.
    pub(super) fn add_inline(&mut self, line: &str) -> usize {
        self.bytes.extend_from_slice(line.as_bytes());
        self.bytes.extend_from_slice(b"\r\n");
        self.count += 1;
        self.count - 1
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }
}

/// One connection to the site.
pub(super) struct Client {
    pub(super) site: Rc<Site>,
    pub(super) connection: Connection,
    pub(super) rng: SplitMix64,
    /// The index of the address that it is connected to.
    pub(super) address: usize,
    /// The number of error replies so far, which shows whether an operation got one.
    pub(super) errors: u64,
}

impl Client {
    /// Sends one read-only request as a batch.
    pub(super) async fn read(&mut self, args: &[&str]) -> io::Result<Replies> {
        let mut batch = Batch::reads();
        batch.add(args);
        self.call(batch).await
    }

    /// Sends a batch, unless it is empty, and waits for all its replies. After an error, the connection is broken and the
    /// batch's outcome is unknown.
    pub(super) async fn call(&mut self, batch: Batch) -> io::Result<Replies> {
        if batch.count == 0 {
            return Ok(Replies::default());
        }
        let Worker { plan, run, tally, .. } = &*self.site.worker;
        let begun = Instant::now();
        let (count, kind) = (batch.count, usize::from(batch.writes));
        self.connection.codec().output().extend_from_slice(&batch.bytes);
        let replies = self.connection.exchange(count, plan.target.timeout).await;
        let now = Instant::now();
        let counted = run.is_measuring(now);
        let mut tally = tally.borrow_mut();
        let replies = replies.inspect_err(|_| tally.requests[kind].unknown += count as u64)?;
        let mut failed = 0;
        for error in replies.iter().filter_map(|reply| reply.error()) {
            failed += 1;
            if counted {
                tally.error(error);
            }
        }
        self.errors += failed;
        if counted {
            let entry = &mut tally.requests[kind];
            entry.record_latency(micros(now - begun));
            entry.errors += failed;
            entry.ok += count as u64 - failed;
            run.pause.record(now - run.started);
        }
        Ok(replies)
    }
}
