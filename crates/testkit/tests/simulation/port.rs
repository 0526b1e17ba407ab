//! The client port of a simulated node: the server's connection code on the simulated network.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_engine::Node;
use quorate_engine::session::{Admission, Backend, ClientOrigin};
use quorate_server::resp::serve_stream;
use tokio_util::sync::CancellationToken;

use crate::history::SharedRecord;
use crate::invariants::deliveries::RecordingWriter;
use crate::sim::sockets::{Listener, Stream};

/// The same on every host.
pub(crate) const CLIENT_PORT: u16 = 6379;

/// How often settings are refreshed.
const TICK: Duration = Duration::from_millis(500);

/// Serves clients until `drain` is cancelled. Requests in flight then complete.
pub(crate) async fn listen(node: Node, record: SharedRecord, drain: CancellationToken) {
    let backend = Arc::new(node);
    let listener = Listener::bind(CLIENT_PORT);
    let messages = Arc::clone(&backend);
    tokio::spawn(async move { messages.context().deliver_pushes().await });
    let settings = Arc::clone(&backend);
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(TICK).await;
            settings.with_state(|state| settings.context().refresh(state));
            settings.context().tick(Instant::now());
        }
    });
    loop {
        let Stream { reader, writer, peer } = tokio::select! {
            biased;
            () = drain.cancelled() => return,
            accepted = listener.next() => accepted,
        };
        if backend.admission() == Admission::Draining {
            continue;
        }
        let laddr = listener.address().to_string();
        let origin = ClientOrigin { addr: peer.to_string(), laddr, fd: -1, unix: false, local: true };
        let writer = RecordingWriter::new(writer, &record);
        tokio::spawn(serve_stream(Arc::clone(&backend), origin, reader, writer, drain.clone()));
    }
}
