//! The replica side of Redis' replication protocol: the `PSYNC` handshake, the snapshot and the command stream.
//!
//! ```text
//! us      PING · REPLCONF listening-port … capa eof capa psync2 · REPLCONF version … · PSYNC id offset
//! source  +FULLRESYNC id offset, then "$" len CRLF rdb, or "$EOF:" mark CRLF rdb mark      or +CONTINUE [id]
//! source  commands, each counted by its bytes: the offset      us   REPLCONF ACK offset
//! ```

use std::io::ErrorKind::{Interrupted, TimedOut, WouldBlock};
use std::io::{Read, Write};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use quorate_client::Socket;
use quorate_resp::{Decoder, Limits, Request, encode_request};

use crate::error::{if_accepted, quoted};
use crate::rdb::Reader;
use crate::{Address, Connection, Error};

/// The port to announce. It is invalid on purpose, so that Sentinels, which discover replicas through their master, do
/// not add this one to their configuration.
const LISTENING_PORT: &str = "65536";
/// The version to announce: the highest possible. Valkey disconnects a replica that is too old for its types, whereas
/// the import checks each type itself.
const VERSION: &[u8] = b"255.255.255";
/// The length of the EOF mark around an RDB transfer of unknown size.
pub(super) const MARK_BYTES: usize = 40;
const READ_BYTES: usize = 64 * 1024;
/// How long a read of the stream blocks before other work runs.
const POLL_TIMEOUT: Duration = Duration::from_millis(50);
/// Acknowledgements must repeat. A source ignores one that arrives before it has noticed the end of its transfer, and
/// starts the stream only at the next.
const ACK_INTERVAL: Duration = Duration::from_millis(200);
/// Read timeout during the RDB transfer.
pub(super) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(300);

/// A position in a source's replication stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) id: String,
    /// The replication offset.
    pub(super) offset: u64,
    /// The database that is selected at this offset.
    pub(super) db: u32,
}

impl Position {
    /// Formats the position as it is stored in the target.
    pub(super) fn to_text(&self) -> String {
        format!("{} {} {}", self.id, self.offset, self.db)
    }

    pub(super) fn parse(text: &str) -> Option<Position> {
        let mut words = text.split(' ');
        let id = words.next()?.to_owned();
        Some(Position { id, offset: words.next()?.parse().ok()?, db: words.next()?.parse().ok()? })
    }
}

/// The reply to `PSYNC`.
pub(super) enum Resync<T> {
    /// A full resync, with the snapshot that follows.
    Full(T),
    /// A partial resync.
    Continue(Link),
}

/// How the end of the snapshot is recognized.
pub(super) enum TransferEnd {
    Len(u64),
    Mark(Vec<u8>),
}

impl TransferEnd {
    /// The snapshot's length, if the source announced it.
    pub(super) fn bytes_total(&self) -> Option<u64> {
        if let TransferEnd::Len(len) = self { Some(*len) } else { None }
    }
}

/// A snapshot, and the stream that follows it.
pub(super) struct Dump {
    pub(super) reader: Reader<Socket>,
    end: TransferEnd,
    position: Position,
    name: String,
}

/// The replication stream.
pub(super) struct Link {
    stream: Socket,
    received: BytesMut,
    decoder: Decoder,
    /// The position after the last command that was returned.
    pub(super) position: Position,
    /// The offset of the first byte of `received`.
    base: u64,
    /// When the last `REPLCONF ACK` was sent.
    acknowledged: Option<Instant>,
    name: String,
}

/// Starts replication at `from`, or with a full resync.
pub(super) fn resync(source: &Address, from: Option<&Position>) -> Result<Resync<Dump>, Error> {
    let (connection, end, position) = match psync(source, from)? {
        Resync::Continue(link) => return Ok(Resync::Continue(link)),
        Resync::Full(unread) => unread,
    };
    let name = connection.name().to_owned();
    let (stream, ahead) = connection.into_parts(TRANSFER_TIMEOUT)?;
    Ok(Resync::Full(Dump { reader: Reader::with_ahead(stream, ahead)?, end, position, name }))
}

/// Performs the handshake, and leaves the snapshot unread.
pub(super) fn psync(
    source: &Address,
    from: Option<&Position>,
) -> Result<Resync<(Connection, TransferEnd, Position)>, Error> {
    let mut connection = Connection::open(source)?;
    let name = connection.name().to_owned();
    let port = LISTENING_PORT.as_bytes();
    for args in [
        &[b"REPLCONF", b"listening-port" as &[u8], port][..],
        &[b"REPLCONF", b"capa", b"eof", b"capa", b"psync2"],
        &[b"REPLCONF", b"version", VERSION],
    ] {
        // Older servers reject some of these.
        if_accepted(connection.call(args))?;
    }
    let (id, next) = match from {
        Some(position) => (position.id.clone(), (position.offset + 1).to_string()),
        None => ("?".to_owned(), "-1".to_owned()),
    };
    connection.send(&[b"PSYNC", id.as_bytes(), next.as_bytes()])?;
    let line = text_line(&mut connection)?;
    let mut words = line.split(' ');
    let unexpected = |line: &str| Error::Protocol {
        who: name.clone(),
        what: format!("expected +FULLRESYNC or +CONTINUE in reply to PSYNC, got {}", quoted(line.as_bytes())),
    };
    match (words.next(), words.next(), words.next()) {
        (Some("+FULLRESYNC"), Some(id), Some(offset)) => {
            let offset = offset.parse().map_err(|_| unexpected(&line))?;
            let position = Position { id: id.to_owned(), offset, db: 0 };
            let end = read_transfer_header(&mut connection)?;
            Ok(Resync::Full((connection, end, position)))
        }
        (Some("+CONTINUE"), id, _) => {
            let position = from.ok_or_else(|| unexpected(&line))?;
            let id = id.unwrap_or(&position.id).to_owned();
            let (stream, ahead) = connection.into_parts(POLL_TIMEOUT)?;
            Link::new(stream, ahead, Position { id, ..position.clone() }, name).map(Resync::Continue)
        }
        _ if line.starts_with('-') => {
            Err(Error::Rejected { who: name.clone(), request: "PSYNC".into(), text: line[1..].to_owned() })
        }
        _ => Err(unexpected(&line)),
    }
}

/// Reads the next non-empty line. A busy source sends empty lines as keepalives.
fn text_line(connection: &mut Connection) -> Result<String, Error> {
    loop {
        let line = connection.line()?;
        if !line.is_empty() {
            return Ok(String::from_utf8_lossy(&line).into_owned());
        }
    }
}

/// Reads the header of the RDB transfer.
fn read_transfer_header(connection: &mut Connection) -> Result<TransferEnd, Error> {
    let line = text_line(connection)?;
    let end = match line.strip_prefix("$EOF:") {
        Some(mark) if mark.len() == MARK_BYTES => Some(TransferEnd::Mark(mark.as_bytes().to_vec())),
        Some(_) => None,
        None => line.strip_prefix('$').and_then(|len| len.parse().ok()).map(TransferEnd::Len),
    };
    end.ok_or_else(|| Error::Protocol {
        who: connection.name().to_owned(),
        what: format!("expected the header of an RDB transfer, got {}", quoted(line.as_bytes())),
    })
}

impl Dump {
    /// The snapshot's length, if the source announced it.
    pub(super) fn bytes_total(&self) -> Option<u64> {
        self.end.bytes_total()
    }

    /// Returns the stream that follows the snapshot, which must have been read to its end.
    pub(super) fn finish(self) -> Result<Link, Error> {
        let Dump { reader, end, position, name } = self;
        let read = reader.offset();
        let (mut stream, mut ahead) = reader.into_parts();
        let unexpected = |what: String| Error::Protocol { who: name.clone(), what };
        match end {
            TransferEnd::Len(len) if len != read => {
                return Err(unexpected(format!("the RDB transfer has {read} bytes, expected {len}")));
            }
            TransferEnd::Len(_) => {}
            TransferEnd::Mark(mark) => {
                while ahead.len() < MARK_BYTES {
                    let mut buffer = [0; MARK_BYTES];
                    let rest = &mut buffer[..MARK_BYTES - ahead.len()];
                    let count = stream.read(rest).map_err(Error::lost(format!("reading from {name}")))?;
                    ahead.extend_from_slice(&buffer[..count]);
                }
                if ahead.drain(..MARK_BYTES).as_slice() != mark {
                    return Err(unexpected("the RDB transfer does not end with its EOF marker".into()));
                }
            }
        }
        Link::new(stream, ahead, position, name)
    }
}

impl Link {
    fn new(stream: Socket, ahead: Vec<u8>, position: Position, name: String) -> Result<Link, Error> {
        let timeout = stream.tcp().set_read_timeout(Some(POLL_TIMEOUT));
        timeout.map_err(Error::lost(format!("reading from {name}")))?;
        let (base, received) = (position.offset, BytesMut::from(&ahead[..]));
        let decoder = Decoder::new(Limits::default());
        Ok(Link { stream, received, decoder, position, base, acknowledged: None, name })
    }

    /// Returns the next complete command in the buffer, and advances `position` past it.
    pub(super) fn next(&mut self) -> Result<Option<Request>, Error> {
        let before = self.received.len();
        let request = self.decoder.decode(&mut self.received);
        self.base += (before - self.received.len()) as u64;
        let request =
            request.map_err(|error| Error::Protocol { who: self.name.clone(), what: error.to_string() })?;
        if request.is_some() {
            self.position.offset = self.base;
        }
        Ok(request)
    }

    /// Waits briefly for more bytes.
    pub(super) fn wait(&mut self) -> Result<(), Error> {
        let at = self.received.len();
        self.received.resize(at + READ_BYTES, 0);
        let read = self.stream.read(&mut self.received[at..]);
        self.received.truncate(at + *read.as_ref().unwrap_or(&0));
        match read {
            Err(error) if matches!(error.kind(), WouldBlock | TimedOut | Interrupted) => Ok(()),
            read => read.map(drop).map_err(Error::lost(format!("reading from {}", self.name))),
        }
    }

    /// Acknowledges `offset` if an acknowledgement is due. A source drops a replica that sends none.
    pub(super) fn acknowledge_if_due(&mut self, offset: u64) -> Result<(), Error> {
        if self.acknowledged.is_some_and(|at| at.elapsed() < ACK_INTERVAL) {
            return Ok(());
        }
        self.acknowledge(offset)
    }

    /// Sends `REPLCONF ACK`.
    pub(super) fn acknowledge(&mut self, offset: u64) -> Result<(), Error> {
        self.acknowledged = Some(Instant::now());
        let mut out = BytesMut::new();
        encode_request([&b"REPLCONF"[..], b"ACK", offset.to_string().as_bytes()], &mut out);
        let sent = self.stream.write_all(&out).and_then(|()| self.stream.flush());
        sent.map_err(Error::lost(format!("sending to {}", self.name)))
    }
}
