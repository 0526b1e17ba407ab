//! A workload client. Like a real client, it sends one request at a time and moves to the next server after an error.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::Duration;

use quorate_client::Connection;
use quorate_history::{Action, Operation, Outcome, Reply};

use crate::Run;
use crate::commands::{RequestError, execute};
use crate::final_reads::RecordingClient;

const RECONNECT_BACKOFF: Duration = Duration::from_millis(50);
/// After this long without a connection, control returns to the caller, which checks whether the run is over.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// An open connection.
pub(crate) struct OpenConnection {
    pub(crate) connection: Connection,
    /// The connection's number in the history.
    pub(crate) number: u32,
    server: u32,
}

pub(crate) struct Client<'a> {
    pub(crate) run: &'a Run,
    pub(crate) number: u32,
    next_server: usize,
    open: Option<OpenConnection>,
    /// Once this is set, the client does not reconnect.
    stop: &'a AtomicBool,
    operations: Vec<Operation>,
}

impl<'a> Client<'a> {
    pub(crate) fn new(run: &'a Run, number: u32, stop: &'a AtomicBool) -> Self {
        let next_server = usize::try_from(number).unwrap_or_default();
        Self { run, number, next_server, open: None, stop, operations: Vec::new() }
    }

    /// Performs an action and records its outcome. Returns the reply, or `None` after an error.
    pub(crate) fn perform(&mut self, action: Action) -> Option<Reply> {
        let mut open = self.open.take().or_else(|| self.connect())?;
        let called = self.run.micros();
        let result = now_or_panic(execute(&mut open.connection, &action));
        let now = self.run.micros();
        let (count, outcome, reply) = match result {
            Ok(reply) => (0, Outcome::Answered(now, reply.clone()), Some(reply)),
            Err(RequestError::Rejected(text)) => (1, Outcome::Refused(now, text), None),
            Err(RequestError::Lost(_)) => (2, Outcome::Unknown(now), None),
        };
        self.run.counts[count].fetch_add(1, Ordering::Relaxed);
        self.record(called, &open, action, outcome);
        if reply.is_some() {
            self.open = Some(open);
        } else {
            // Another server may be able to serve the next request.
            self.next_server += 1;
            thread::sleep(RECONNECT_BACKOFF);
        }
        reply
    }

    fn record(&mut self, called: u64, open: &OpenConnection, action: Action, outcome: Outcome) {
        let (client, connection, server) = (self.number, open.number, open.server);
        self.operations.push(Operation { client, connection, server, called, action, outcome });
    }

    /// Records a Pub/Sub message that arrived on `open`.
    pub(crate) fn record_message(&mut self, open: &OpenConnection, channel: &str, message: &str) {
        let now = self.run.micros();
        let outcome = Outcome::Answered(now, Reply::text(message));
        self.record(now, open, Action::Receive { channel: channel.to_owned() }, outcome);
    }

    /// Connects to the next reachable server. Returns `None` once `stop` is set, or after `RECONNECT_TIMEOUT`.
    fn connect(&mut self) -> Option<OpenConnection> {
        let from = self.run.elapsed();
        while !self.stop.load(Ordering::Relaxed) && self.run.elapsed() < from + RECONNECT_TIMEOUT {
            if let Ok((connection, server)) = self.run.options.target.connect(self.next_server) {
                let number = self.run.connections.fetch_add(1, Ordering::Relaxed);
                return Some(OpenConnection { connection, number, server });
            }
            self.next_server += 1;
            thread::sleep(RECONNECT_BACKOFF);
        }
        None
    }

    /// Takes the connection, so that a subscriber can read from it.
    pub(crate) fn take_open(&mut self) -> Option<OpenConnection> {
        self.open.take()
    }

    pub(crate) fn into_operations(self) -> Vec<Operation> {
        self.operations
    }
}

impl RecordingClient for Client<'_> {
    fn perform(&mut self, action: Action) -> impl Future<Output = Option<Reply>> {
        std::future::ready(Client::perform(self, action))
    }
}

/// Returns the output of a future that is ready at once. That holds for all futures here: connections use blocking I/O.
pub(crate) fn now_or_panic<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => value,
        Poll::Pending => unreachable!("futures of a blocking connection are always ready"),
    }
}
