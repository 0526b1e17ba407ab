//! A blocking client that panics on any failure.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_client::{Connection, Options, checked};

/// One connection.
pub(crate) struct Client(Connection);

impl Client {
    pub(crate) fn connect(address: SocketAddr) -> Client {
        let options = Options::new(Duration::from_secs(3600));
        Client(Connection::connect(address, options).expect("the node takes connections"))
    }

    pub(crate) fn call(&mut self, args: &[&str]) {
        self.send(args);
        self.receive();
    }

    /// Returns the text of the reply.
    pub(crate) fn text(&mut self, args: &[&str]) -> String {
        self.0.call(args).expect("a reply").as_str().unwrap_or_default().to_owned()
    }

    pub(crate) fn send(&mut self, args: &[&str]) {
        self.queue(args);
        self.flush();
    }

    /// Adds a request to the pipeline.
    pub(crate) fn queue(&mut self, args: &[&str]) {
        self.0.queue(args);
    }

    pub(crate) fn flush(&mut self) {
        self.0.flush().expect("an open connection");
    }

    /// Discards the next reply, which must not be an error.
    pub(crate) fn receive(&mut self) {
        self.0.receive().and_then(checked).expect("a successful reply");
    }
}
