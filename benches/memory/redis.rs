//! A real Redis on a free loopback port, without persistence. Dropping it kills the process.

use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use quorate_client::{Connection, Options, checked};

use crate::cases::Case;

/// Requests between two looks at their replies.
const PIPELINE: usize = 500;

pub(crate) struct Redis {
    server: Child,
    connection: Connection,
}

impl Redis {
    pub(crate) fn start() -> Redis {
        let free = TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
        let port = free.expect("a loopback port is free").port();
        let server = Command::new("redis-server")
            .args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", "", "--appendonly", "no"])
            .stdout(Stdio::null())
            .spawn()
            .expect("redis-server is in the path");
        let deadline = Instant::now() + Duration::from_secs(20);
        let connection = loop {
            match Connection::connect(("127.0.0.1", port), Options::new(Duration::from_secs(600))) {
                Ok(connection) => break connection,
                Err(error) => assert!(Instant::now() < deadline, "redis-server does not answer: {error}"),
            }
            std::thread::yield_now();
        };
        Redis { server, connection }
    }

    /// How many bytes the data of a case adds to `used_memory`.
    pub(crate) fn measure(&mut self, case: &Case) -> u64 {
        self.connection.queue(&["FLUSHALL", "SYNC"]);
        self.receive(1);
        let before = self.used_memory();
        let mut waiting = 0;
        (case.fill)(&mut |request| {
            self.connection.queue(request);
            waiting += 1;
            if waiting == PIPELINE {
                self.receive(std::mem::take(&mut waiting));
            }
        });
        self.receive(waiting);
        self.used_memory() - before
    }

    fn used_memory(&mut self) -> u64 {
        let info = self.connection.call(&["INFO", "memory"]).expect("redis answers");
        let mut lines = info.as_str().unwrap_or_default().lines();
        lines.find_map(|line| line.strip_prefix("used_memory:")?.parse().ok()).expect("INFO has used_memory")
    }

    /// Sends the queued requests and checks `count` replies.
    fn receive(&mut self, count: usize) {
        self.connection.flush().expect("redis reads");
        for _ in 0..count {
            self.connection.receive().and_then(checked).expect("a successful reply");
        }
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        // The server may have exited already.
        let _ = self.server.kill().and_then(|()| self.server.wait());
    }
}
