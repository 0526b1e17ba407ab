//! One client, as real ones are: it asks one thing after the other, and connects to the next server after an error.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::Duration;

use quorate_history::{Action, Operation, Outcome, Reply};

use crate::Run;
use crate::commands::{RequestError, execute};
use crate::connection::Connection;
use crate::final_reads::RecordingClient;

/// Between two attempts to connect.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(50);
/// A client that has tried for so long looks whether the run is over.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// An open connection.
pub(crate) struct OpenConnection {
    pub(crate) connection: Connection,
    /// Its number in the history.
    pub(crate) number: u32,
    server: u32,
}

pub(crate) struct Client<'a> {
    pub(crate) run: &'a Run,
    pub(crate) number: u32,
    /// Which server is next.
    next_server: usize,
    open: Option<OpenConnection>,
    /// Once this is set, it does not connect again.
    stop: &'a AtomicBool,
    operations: Vec<Operation>,
}

impl<'a> Client<'a> {
    pub(crate) fn new(run: &'a Run, number: u32, stop: &'a AtomicBool) -> Self {
        let next_server = usize::try_from(number).unwrap_or_default();
        Self { run, number, next_server, open: None, stop, operations: Vec::new() }
    }

    /// Asks, and notes what came of it. Gives the reply, if there is one.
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
        let (number, server) = (open.number, open.server);
        self.record(called, number, server, action, outcome);
        if reply.is_some() {
            self.open = Some(open);
        } else {
            // Another server may do better than one that refuses.
            self.next_server += 1;
            thread::sleep(RECONNECT_BACKOFF);
        }
        reply
    }

    pub(crate) fn record(
        &mut self,
        called: u64,
        connection: u32,
        server: u32,
        action: Action,
        outcome: Outcome,
    ) {
        let client = self.number;
        self.operations.push(Operation { client, connection, server, called, action, outcome });
    }

    /// What arrived on an open connection without being asked for.
    pub(crate) fn record_message(&mut self, open: &OpenConnection, channel: &str, message: &str) {
        let now = self.run.micros();
        let outcome = Outcome::Answered(now, Reply::text(message));
        self.record(now, open.number, open.server, Action::Receive { channel: channel.to_owned() }, outcome);
    }

    /// A connection to the next server that takes it; none once there is no need, or if none does for long.
    fn connect(&mut self) -> Option<OpenConnection> {
        let from = self.run.elapsed();
        while !self.stop.load(Ordering::Relaxed) && self.run.elapsed() < from + RECONNECT_TIMEOUT {
            if let Ok((connection, server)) = self.run.options.target.connect(self.next_server) {
                let number = self.run.connections.fetch_add(1, Ordering::Relaxed);
                return Some(OpenConnection {
                    connection,
                    number: u32::try_from(number).unwrap_or(u32::MAX),
                    server,
                });
            }
            self.next_server += 1;
            thread::sleep(RECONNECT_BACKOFF);
        }
        None
    }

    /// Lends out the connection, for one who listens.
    pub(crate) fn take_open(&mut self) -> Option<OpenConnection> {
        self.open.take()
    }

    /// All that it was asked and answered.
    pub(crate) fn into_operations(self) -> Vec<Operation> {
        self.operations
    }
}

impl RecordingClient for Client<'_> {
    fn perform(&mut self, action: Action) -> impl Future<Output = Option<Reply>> {
        std::future::ready(Client::perform(self, action))
    }
}

/// What a future gives that has nothing to wait for, as all here, whose connections wait themselves.
pub(crate) fn now_or_panic<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => value,
        Poll::Pending => unreachable!("a connection that waits itself is always ready"),
    }
}
