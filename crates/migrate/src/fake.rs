//! Test doubles: a scripted RESP server that records its requests, and an observer that records its events.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use bytes::BytesMut;
use quorate_resp::{Decoder, Limits};

use crate::{Address, Connection, Error, Event, Observer, OnConflict, Progress, Target};

/// A server on a free port. It runs until the process exits.
pub(crate) struct Fake {
    pub(crate) address: Address,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Fake {
    /// Starts a server that replies with the result of `respond`. An empty reply closes the connection.
    pub(crate) fn start(respond: impl Fn(&str) -> String + Send + Sync + 'static) -> Fake {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        let (respond, requests) = (Arc::new(respond), Arc::<Mutex<Vec<String>>>::default());
        let recorded = Arc::clone(&requests);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (respond, requests) = (Arc::clone(&respond), Arc::clone(&recorded));
                std::thread::spawn(move || serve(stream, &*respond, &requests));
            }
        });
        Fake { address: Address::parse(&address).expect("an address"), requests }
    }

    pub(crate) fn connect(&self) -> Connection {
        Connection::open(&self.address).expect("a connection")
    }

    pub(crate) fn target(&self, on_conflict: OnConflict) -> Target {
        Target::open(std::slice::from_ref(&self.address), on_conflict).expect("a target")
    }

    /// Returns the requests so far, one line each, without the common read-only ones.
    pub(crate) fn changes(&self) -> Vec<String> {
        let reads = ["PING", "INFO", "CONFIG GET", "GET"];
        let requests = self.requests.lock().expect("no panic");
        requests.iter().filter(|line| !reads.iter().any(|read| line.starts_with(read))).cloned().collect()
    }
}

fn serve(mut stream: TcpStream, respond: &dyn Fn(&str) -> String, requests: &Mutex<Vec<String>>) {
    let (mut decoder, mut received) = (Decoder::new(Limits::default()), BytesMut::new());
    let mut buffer = [0; 4096];
    while let Ok(count @ 1..) = stream.read(&mut buffer) {
        received.extend_from_slice(&buffer[..count]);
        while let Some(request) = decoder.decode(&mut received).expect("a request") {
            let words: Vec<_> = request.args().map(String::from_utf8_lossy).collect();
            let line = words.join(" ");
            let reply = respond(&line);
            requests.lock().expect("no panic").push(line);
            if reply.is_empty() || stream.write_all(reply.as_bytes()).is_err() {
                return;
            }
        }
    }
}

/// Records notes and warnings.
pub(crate) struct Recorder(pub(crate) Vec<String>);

impl Observer for Recorder {
    fn progress(&mut self, _: &Progress) -> Result<(), Error> {
        Ok(())
    }
    fn event(&mut self, event: Event) {
        let (Event::Note(text) | Event::Warning(text)) = event;
        self.0.push(text);
    }
}

/// Texts as an array of bulk strings.
pub(crate) fn bulks(texts: &[&str]) -> String {
    format!("*{}\r\n{}", texts.len(), texts.iter().copied().map(bulk).collect::<String>())
}

/// The only page of a `SCAN`.
pub(crate) fn scan_page(keys: &[&str]) -> String {
    format!("*2\r\n{}{}", bulk("0"), bulks(keys))
}

/// Text as a bulk string.
pub(crate) fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}
