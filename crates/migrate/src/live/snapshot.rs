//! Receives the raw bytes of a full resync, and finds their end by the announced length or by the EOF mark.

use std::io::{ErrorKind, Read};

use quorate_client::Socket;

use super::link::{MARK_BYTES, Resync, TRANSFER_TIMEOUT, TransferEnd, psync};
use crate::{Address, Error};

/// A snapshot that is being received.
pub(crate) struct SnapshotStream {
    stream: Socket,
    name: String,
    end: TransferEnd,
    /// Bytes received but not yet returned.
    buffered: Vec<u8>,
    ended: bool,
}

/// Requests a full resync from a source.
///
/// # Errors
/// The source is unreachable or rejects the request.
pub(crate) fn request_snapshot(source: &Address) -> Result<SnapshotStream, Error> {
    let Resync::Full((connection, end, _)) = psync(source, None)? else {
        let what = "+CONTINUE in reply to a request for a full sync".into();
        return Err(Error::Protocol { who: source.name(), what });
    };
    let name = connection.name().to_owned();
    let (stream, buffered) = connection.into_parts(TRANSFER_TIMEOUT)?;
    Ok(SnapshotStream { stream, name, end, buffered, ended: false })
}

impl SnapshotStream {
    /// The snapshot's length, if the source announced it.
    pub(crate) fn bytes_total(&self) -> Option<u64> {
        self.end.bytes_total()
    }

    /// Returns the next bytes of the snapshot, or `None` at its end.
    pub(crate) fn next_bytes(&mut self, max: usize) -> Result<Option<Vec<u8>>, Error> {
        loop {
            if let Some(bytes) = self.take_known(max) {
                return Ok((!bytes.is_empty()).then_some(bytes));
            }
            let mut buffer = vec![0; max];
            match self.stream.read(&mut buffer) {
                Ok(count) => self.buffered.extend_from_slice(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(Error::lost(format!("reading from {}", self.name))(error)),
            }
        }
    }

    /// Takes buffered bytes that are known to belong to the snapshot. Returns `None` if more input is needed, and an
    /// empty vector at the end.
    fn take_known(&mut self, max: usize) -> Option<Vec<u8>> {
        if self.ended {
            return Some(Vec::new());
        }
        let known = match &mut self.end {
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

    fn copy(end: TransferEnd) -> SnapshotStream {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let stream = TcpStream::connect(listener.local_addr().expect("an address")).expect("a connection");
        let stream = Socket::Plain(stream);
        SnapshotStream { stream, name: "x".into(), end, buffered: Vec::new(), ended: false }
    }

    #[test]
    fn the_end_is_found_however_the_input_is_split() {
        let mark = [b'm'; MARK_BYTES];
        let data: Vec<u8> = (0..200u8).flat_map(|byte| [byte, b'm']).collect();
        let sent = [&data[..], &mark, b"behind"].concat();
        for step in [1, 7, 39, 40, 41, 1000] {
            for end in [TransferEnd::Mark(mark.to_vec()), TransferEnd::Len(data.len() as u64)] {
                let mut copy = copy(end);
                let (mut taken, mut rest) = (Vec::new(), &sent[..]);
                while !copy.ended {
                    let count = step.min(rest.len());
                    copy.buffered.extend_from_slice(&rest[..count]);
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
