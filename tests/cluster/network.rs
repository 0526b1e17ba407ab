//! The parts of the tests' TCP proxies. Their threads last until the test process ends.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

/// What happens to the bytes of one read.
pub(crate) enum Fate {
    Delay(Duration),
    /// Neither they nor any later bytes arrive, and the connection stays open.
    Stall,
    Disconnect,
}

/// The fate of bytes on a healthy network.
pub(crate) fn pass(_count: usize) -> Fate {
    Fate::Delay(Duration::ZERO)
}

/// Listens on a free port of loopback, and serves each connection on its own thread.
pub(crate) fn listen(serve: impl Fn(TcpStream) -> io::Result<()> + Send + Sync + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let (address, serve) = (listener.local_addr().expect("a bound port"), Arc::new(serve));
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let serve = Arc::clone(&serve);
            thread::spawn(move || serve(stream));
        }
    });
    address
}

/// Starts a round-robin load balancer, which gets the current list of `backends` for each connection.
pub(crate) fn load_balancer(backends: impl Fn() -> Vec<SocketAddr> + Send + Sync + 'static) -> SocketAddr {
    let turn = AtomicUsize::new(0);
    listen(move |client| {
        let backends = backends();
        let backend = TcpStream::connect(backends[turn.fetch_add(1, Ordering::Relaxed) % backends.len()])?;
        relay(&client, &backend, pass, pass);
        Ok(())
    })
}

/// Relays a connection until it ends. The functions decide the fate of each read from its length.
pub(crate) fn relay(
    client: &TcpStream,
    server: &TcpStream,
    to_server: impl Fn(usize) -> Fate,
    to_client: impl Fn(usize) -> Fate + Send,
) {
    thread::scope(|scope| {
        scope.spawn(move || forward(server, client, to_client));
        forward(client, server, to_server);
    });
}

fn forward(mut from: &TcpStream, mut to: &TcpStream, fate: impl Fn(usize) -> Fate) {
    thread::scope(|scope| {
        let (queue, queued) = mpsc::channel::<(Instant, Vec<u8>)>();
        // Every error means that the connection has ended.
        scope.spawn(move || {
            let _ = to.set_nodelay(true);
            let _ = queued.iter().try_for_each(|(due, bytes)| {
                thread::sleep(due.saturating_duration_since(Instant::now()));
                to.write_all(&bytes)
            });
            let _ = to.shutdown(Shutdown::Both);
        });
        let (mut buffer, mut is_stalled) = (vec![0; 1 << 16], false);
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            let delay = match fate(count) {
                Fate::Delay(delay) if !is_stalled => delay,
                Fate::Disconnect => return,
                _ => {
                    is_stalled = true;
                    continue;
                }
            };
            if queue.send((Instant::now() + delay, buffer[..count].to_vec())).is_err() {
                return;
            }
        }
    });
}
