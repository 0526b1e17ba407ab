//! A fake server for tests of clients.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::mpsc;

/// Starts a server that sends `response` to each connection. Returns its address and the requests.
pub fn fixed_server(response: &'static [u8]) -> (SocketAddr, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let (address, (sender, requests)) = (listener.local_addr().expect("a bound port"), mpsc::channel());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut bytes = [0; 4096];
            let length = stream.read(&mut bytes).unwrap_or(0);
            // The test may ignore the requests, and the client may have disconnected.
            let _ = sender.send(String::from_utf8_lossy(&bytes[..length]).into_owned());
            let _ = stream.write_all(response);
        }
    });
    (address, requests)
}
