//! A client that waits for an element may be gone when there is one. Then the element goes back to its queue, and is not
//! lost. Clients alone cannot see that, so what nodes write to them is kept as well.

use std::collections::{BTreeMap, HashSet};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use quorate::Node;
use quorate::session::Backend;
use quorate_history::{Action, History, Outcome, Reply};
use tokio::io::AsyncWrite;

use crate::history::SharedRecord;

/// From this feature level on it goes back. Older programs hold it back.
const FROM_LEVEL: u32 = 2;

/// Whether the cluster has reached that level, as a node has it in its log. Before the first batch that says nothing.
pub(crate) fn redelivers(node: &Node) -> bool {
    node.with_state(|state| (FROM_LEVEL..u32::MAX).contains(&state.feature_level))
}

/// A connection to a client, of which everything is kept that a node writes.
pub(crate) struct RecordingWriter<W> {
    inner: W,
    record: SharedRecord,
}

impl<W> RecordingWriter<W> {
    pub(crate) fn new(inner: W, record: &SharedRecord) -> RecordingWriter<W> {
        RecordingWriter { inner, record: record.clone() }
    }
}

impl<W: AsyncWrite + Unpin> AsyncWrite for RecordingWriter<W> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.inner).poll_write(cx, bytes))?;
        self.record.lock().written_to_clients.extend_from_slice(&bytes[..written]);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[derive(Default)]
struct Queue<'a> {
    pushed: Vec<&'a str>,
    popped: HashSet<&'a str>,
    /// Pops without an answer whose element is gone for good: those that do not wait, and early ones.
    takers: usize,
    /// Whether the last pop found nothing.
    is_empty: bool,
}

/// Judges a history that ends with all queues being emptied. `told` is what nodes wrote to clients; `from`, since when
/// elements go back, in microseconds.
pub(crate) fn check(history: &History, written: &[u8], from: u64) -> Result<(), String> {
    let mut queues: BTreeMap<&str, Queue<'_>> = BTreeMap::new();
    for operation in &history.operations {
        match &operation.action {
            Action::Push { queue, elements } if operation.reply().is_some() => {
                let pushed = elements.iter().map(String::as_str);
                queues.entry(queue).or_default().pushed.extend(pushed);
            }
            Action::Pop { queue, waits } => {
                let queue = queues.entry(queue).or_default();
                match &operation.outcome {
                    Outcome::Answered(_, Reply::Text(element)) => drop(queue.popped.insert(element)),
                    Outcome::Answered(..) => {}
                    Outcome::Unknown(_) => {
                        queue.takers += usize::from(!waits || operation.called < from);
                    }
                    Outcome::Refused(..) => {}
                }
                queue.is_empty = operation.reply() == Some(&Reply::Nil);
            }
            _ => {}
        }
    }
    let lines: HashSet<&[u8]> = written.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii_end).collect();
    for (name, queue) in queues.iter().filter(|(_, queue)| queue.is_empty) {
        let is_gone =
            |element: &&&str| !queue.popped.contains(*element) && !lines.contains(element.as_bytes());
        let gone: Vec<&str> = queue.pushed.iter().filter(is_gone).copied().collect();
        if gone.len() > queue.takers {
            return Err(format!("{name}: nobody was given {}, and it is gone", gone.join(", ")));
        }
    }
    Ok(())
}
