//! Pending deliveries: if a blocked client is gone when its element arrives, the element returns to its queue. Clients
//! alone cannot observe that, so everything that nodes write to them is recorded too.

use std::collections::{BTreeMap, HashSet};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use quorate_history::{Action, History, Outcome, Reply};
use tokio::io::AsyncWrite;

use super::losses::Loss;
use crate::history::SharedRecord;

/// A writer that records everything that a node sends to a client.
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
    /// Unanswered non-blocking pops, which may have consumed an element.
    takers: usize,
    /// Whether the last pop found nothing.
    is_empty: bool,
}

/// Checks a history that ends with all queues drained. `written` is everything that nodes wrote to clients.
/// A push that overlaps one of the `losses` may be lost.
pub(crate) fn check(history: &History, written: &[u8], losses: &[Loss]) -> Result<(), String> {
    let mut queues: BTreeMap<&str, Queue<'_>> = BTreeMap::new();
    for operation in &history.operations {
        let may_be_lost = losses.iter().any(|loss| loss.overlaps(operation));
        match &operation.action {
            Action::Push { queue, elements } if operation.reply().is_some() && !may_be_lost => {
                let pushed = elements.iter().map(String::as_str);
                queues.entry(queue).or_default().pushed.extend(pushed);
            }
            Action::Pop { queue, waits } => {
                let queue = queues.entry(queue).or_default();
                match &operation.outcome {
                    Outcome::Answered(_, Reply::Text(element)) => drop(queue.popped.insert(element)),
                    Outcome::Unknown(_) => queue.takers += usize::from(!waits),
                    Outcome::Answered(..) | Outcome::Refused(..) => {}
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
