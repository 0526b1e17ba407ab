//! Receives the raw bytes of a full resync, and finds their end by the announced length or by the EOF mark.

use std::io;
use std::time::Duration;

use super::link::{MARK_BYTES, PsyncReply, TransferEnd, psync};
use crate::stream::Stream;
use crate::{Address, Error};

const READ_TIMEOUT: Duration = Duration::from_secs(300);

/// A snapshot that is being received.
pub(crate) struct SnapshotStream {
    stream: Stream,
    name: String,
    bound: TransferEnd,
    /// Bytes received but not yet returned.
    buffered: Vec<u8>,
    ended: bool,
}

/// Requests a full resync from a source.
///
/// # Errors
/// The source is unreachable or rejects the request.
pub(crate) fn request_snapshot(source: &Address) -> Result<SnapshotStream, Error> {
    let PsyncReply::Full { connection, end: bound, .. } = psync(source, None)? else {
        return Err(Error::Protocol {
            who: source.name(),
            what: "+CONTINUE in reply to a request for a full sync".into(),
        });
    };
    let name = connection.name().to_owned();
    let (stream, buffered) = connection.into_parts();
    stream.set_read_timeout(Some(READ_TIMEOUT)).map_err(Error::lost(format!("reading from {name}")))?;
    Ok(SnapshotStream { stream, name, bound, buffered, ended: false })
}

impl SnapshotStream {
    /// The snapshot's length, if the source announced it.
    pub(crate) fn bytes_total(&self) -> Option<u64> {
        match self.bound {
            TransferEnd::Len(len) => Some(len),
            TransferEnd::Mark(_) => None,
        }
    }

    pub(crate) fn stream(&mut self) -> &mut Stream {
        &mut self.stream
    }

    pub(crate) fn received(&mut self, bytes: &[u8]) {
        self.buffered.extend_from_slice(bytes);
    }

    pub(crate) fn read_error(&self, error: io::Error) -> Error {
        Error::lost(format!("reading from {}", self.name))(error)
    }

    /// Takes buffered bytes that are known to belong to the snapshot. Returns `None` if more input is needed, and an
    /// empty vector at the end.
    pub(crate) fn take_known(&mut self, max: usize) -> Option<Vec<u8>> {
        if self.ended {
            return Some(Vec::new());
        }
        let known = match &mut self.bound {
            TransferEnd::Len(0) => {
                self.ended = true;
                return Some(Vec::new());
            }
            TransferEnd::Len(left) => {
                let known = self.buffered.len().min(max).min(usize::try_from(*left).unwrap_or(usize::MAX));
                *left -= known as u64;
                known
            }
            TransferEnd::Mark(mark) => {
                let found = self.buffered.windows(MARK_BYTES).position(|window| window == mark);
                if found == Some(0) {
                    self.ended = true;
                    return Some(Vec::new());
                }
                // The buffer may end with a prefix of the mark.
                found.unwrap_or(self.buffered.len().saturating_sub(MARK_BYTES - 1)).min(max)
            }
        };
        (known > 0).then(|| self.buffered.drain(..known).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    fn copy(bound: TransferEnd) -> SnapshotStream {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let stream = TcpStream::connect(listener.local_addr().expect("an address")).expect("a connection");
        let stream = Stream::Plain(stream);
        SnapshotStream { stream, name: "x".into(), bound, buffered: Vec::new(), ended: false }
    }

    #[test]
    fn the_end_is_found_however_the_bytes_come() {
        let mark = [b'm'; MARK_BYTES];
        let data: Vec<u8> = (0..200u8).flat_map(|byte| [byte, b'm']).collect();
        let sent = [&data[..], &mark, b"behind"].concat();
        for step in [1, 7, 39, 40, 41, 1000] {
            for bound in [TransferEnd::Mark(mark.to_vec()), TransferEnd::Len(data.len() as u64)] {
                let mut copy = copy(bound);
                let (mut taken, mut rest) = (Vec::new(), &sent[..]);
                while !copy.ended {
                    let count = step.min(rest.len());
                    copy.received(&rest[..count]);
                    rest = &rest[count..];
                    while let Some(bytes) = copy.take_known(16).filter(|bytes| !bytes.is_empty()) {
                        taken.extend(bytes);
                    }
                }
                // The first letter of the mark is the data's last.
                assert_eq!(taken.len().abs_diff(data.len()), usize::from(taken != data), "step {step}");
            }
        }
    }
}
