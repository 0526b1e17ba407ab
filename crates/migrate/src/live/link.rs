//! The connection over which a Redis feeds a replica.
//!
//! ```text
//! us      PING · REPLCONF listening-port … capa eof capa psync2 · REPLCONF version … · PSYNC id offset
//! source  +FULLRESYNC id offset, then "$" len CRLF rdb, or "$EOF:" mark CRLF rdb mark      or +CONTINUE [id]
//! source  commands, each counted by its bytes: the offset      us   REPLCONF ACK offset
//! ```
//!
//! For: asking, and taking commands off the stream with the offset behind each. Leaves to others: what is done with them.

use std::io::{ErrorKind, Read, Write};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use quorate_resp::{Decoder, Limits, Request, encode_request};

use crate::error::quoted;
use crate::rdb::Reader;
use crate::stream::Stream;
use crate::{Address, Connection, Error};

/// The port that a replica tells of. It is none, so that Sentinels, which read of replicas what their master says, do not
/// take it up in their settings.
const LISTENING_PORT: &str = "65536";
/// The version that a replica tells of. Valkey sends nothing to one that would not know its types, and ends the connection;
/// here they are looked at one by one. It is what both call their newest.
const VERSION: &[u8] = b"255.255.255";
/// The marks around an RDB file whose length is not known.
pub(super) const MARK_BYTES: usize = 40;
/// How much is read at once.
const READ_BYTES: usize = 64 * 1024;
/// How long a stream may be silent before others have their turn.
const POLL_TIMEOUT: Duration = Duration::from_millis(50);
/// Between two acknowledgements. A source may begin its stream at the second one: it passes over the first if that comes
/// before it has noticed that its copy is sent.
const ACK_INTERVAL: Duration = Duration::from_millis(200);
/// How long the source may be silent within an RDB file.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(300);

/// A place in a source's history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) id: String,
    /// Bytes of the history up to here.
    pub(super) offset: u64,
    /// The database of what comes next.
    pub(super) db: u32,
}

impl Position {
    /// As it is kept in the target.
    pub(super) fn to_text(&self) -> String {
        format!("{} {} {}", self.id, self.offset, self.db)
    }

    pub(super) fn parse(text: &str) -> Option<Position> {
        let mut words = text.split(' ');
        let id = words.next()?.to_owned();
        Some(Position { id, offset: words.next()?.parse().ok()?, db: words.next()?.parse().ok()? })
    }
}

/// What the source says to a replica that asks to be fed.
pub(super) enum PsyncReply {
    /// It begins with a copy of everything, which follows on this connection.
    Full { connection: Connection, end: TransferEnd, position: Position },
    /// It goes on where the replica is.
    Continue(Link),
}

/// How the end of the copy is known.
pub(super) enum TransferEnd {
    Len(u64),
    Mark(Vec<u8>),
}

/// What follows the answer: a copy, or the stream.
pub(super) enum Resync {
    Full(Dump),
    Continue(Link),
}

/// A copy of everything, and the stream that follows it.
pub(super) struct Dump {
    pub(super) reader: Reader<Stream>,
    end: TransferEnd,
    position: Position,
    name: String,
}

/// A stream of commands.
pub(super) struct Link {
    stream: Stream,
    received: BytesMut,
    decoder: Decoder,
    /// Where the last command that was taken ends.
    pub(super) position: Position,
    /// Bytes that came before those in `received`.
    base: u64,
    /// When the source was last told how far its stream has taken effect.
    acknowledged: Option<Instant>,
    name: String,
}

/// Asks a source to feed us, from a place on or from the start.
pub(super) fn resync(source: &Address, from: Option<&Position>) -> Result<Resync, Error> {
    let (connection, bound, place) = match psync(source, from)? {
        PsyncReply::Continue(link) => return Ok(Resync::Continue(link)),
        PsyncReply::Full { connection, end: bound, position: place } => (connection, bound, place),
    };
    let name = connection.name().to_owned();
    let (stream, ahead) = connection.into_parts();
    stream.set_read_timeout(Some(TRANSFER_TIMEOUT)).map_err(Error::lost(format!("reading from {name}")))?;
    Ok(Resync::Full(Dump { reader: Reader::with_ahead(stream, ahead)?, end: bound, position: place, name }))
}

/// As [`ask`], with the copy still to be read.
pub(super) fn psync(source: &Address, from: Option<&Position>) -> Result<PsyncReply, Error> {
    let mut connection = Connection::open(source)?;
    let name = connection.name().to_owned();
    let port = LISTENING_PORT.as_bytes();
    for args in [
        &[b"REPLCONF", b"listening-port" as &[u8], port][..],
        &[b"REPLCONF", b"capa", b"eof", b"capa", b"psync2"],
        &[b"REPLCONF", b"version", VERSION],
    ] {
        match connection.call(args) {
            // Old ones do not know all of it.
            Ok(_) | Err(Error::Rejected { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    let (id, next) = match from {
        Some(place) => (place.id.clone(), (place.offset + 1).to_string()),
        None => ("?".to_owned(), "-1".to_owned()),
    };
    connection.queue(&[b"PSYNC", id.as_bytes(), next.as_bytes()])?;
    connection.flush()?;
    let line = text_line(&mut connection)?;
    let mut words = line.split(' ');
    let unexpected = |line: &str| Error::Protocol {
        who: name.clone(),
        what: format!(
            "expected +FULLRESYNC or +CONTINUE in reply \
                                                                         to PSYNC, got {}",
            quoted(line.as_bytes())
        ),
    };
    match (words.next(), words.next(), words.next()) {
        (Some("+FULLRESYNC"), Some(id), Some(offset)) => {
            let offset = offset.parse().map_err(|_| unexpected(&line))?;
            let place = Position { id: id.to_owned(), offset, db: 0 };
            let bound = read_transfer_header(&mut connection)?;
            Ok(PsyncReply::Full { connection, end: bound, position: place })
        }
        (Some("+CONTINUE"), id, _) => {
            let place = from.ok_or_else(|| unexpected(&line))?;
            let id = id.unwrap_or(&place.id).to_owned();
            let (stream, ahead) = connection.into_parts();
            Link::new(stream, ahead, Position { id, ..place.clone() }, name).map(PsyncReply::Continue)
        }
        _ if line.starts_with('-') => {
            Err(Error::Rejected { who: name.clone(), request: "PSYNC".into(), text: line[1..].to_owned() })
        }
        _ => Err(unexpected(&line)),
    }
}

/// The next line that is not empty: a source that is busy sends empty ones.
fn text_line(connection: &mut Connection) -> Result<String, Error> {
    loop {
        let line = connection.line()?;
        if !line.is_empty() {
            return Ok(String::from_utf8_lossy(&line).into_owned());
        }
    }
}

/// How the end of the copy that follows is known.
fn read_transfer_header(connection: &mut Connection) -> Result<TransferEnd, Error> {
    let line = text_line(connection)?;
    let bound = match line.strip_prefix("$EOF:") {
        Some(mark) if mark.len() == MARK_BYTES => Some(TransferEnd::Mark(mark.as_bytes().to_vec())),
        Some(_) => None,
        None => line.strip_prefix('$').and_then(|len| len.parse().ok()).map(TransferEnd::Len),
    };
    bound.ok_or_else(|| Error::Protocol {
        who: connection.name().to_owned(),
        what: format!("expected the header of an RDB transfer, got {}", quoted(line.as_bytes())),
    })
}

impl Dump {
    /// Bytes of the copy, where they are known.
    pub(super) fn bytes_total(&self) -> Option<u64> {
        match self.end {
            TransferEnd::Len(len) => Some(len),
            TransferEnd::Mark(_) => None,
        }
    }

    /// The stream behind the copy, which has been read to its end.
    pub(super) fn finish(self) -> Result<Link, Error> {
        let Dump { reader, end: bound, position: place, name } = self;
        let read = reader.offset();
        let (mut stream, mut ahead) = reader.into_parts();
        let unexpected = |what: String| Error::Protocol { who: name.clone(), what };
        match bound {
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
        Link::new(stream, ahead, place, name)
    }
}

impl Link {
    fn new(stream: Stream, ahead: Vec<u8>, place: Position, name: String) -> Result<Link, Error> {
        stream.set_read_timeout(Some(POLL_TIMEOUT)).map_err(Error::lost(format!("reading from {name}")))?;
        let base = place.offset;
        let received = BytesMut::from(&ahead[..]);
        Ok(Link {
            stream,
            received,
            decoder: Decoder::new(Limits::default()),
            position: place,
            base,
            acknowledged: None,
            name,
        })
    }

    /// The next command that has come whole; `place` stands behind it then.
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

    /// Waits a moment for more bytes.
    pub(super) fn wait(&mut self) -> Result<(), Error> {
        let at = self.received.len();
        self.received.resize(at + READ_BYTES, 0);
        let read = self.stream.read(&mut self.received[at..]);
        self.received.truncate(at + *read.as_ref().unwrap_or(&0));
        match read {
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted
                ) =>
            {
                Ok(())
            }
            read => read.map(drop),
        }
        .map_err(Error::lost(format!("reading from {}", self.name)))
    }

    /// Tells the source how far its stream has taken effect, where it is time to: it gives up a replica that is silent.
    pub(super) fn acknowledge_if_due(&mut self, offset: u64) -> Result<(), Error> {
        if self.acknowledged.is_some_and(|at| at.elapsed() < ACK_INTERVAL) {
            return Ok(());
        }
        self.acknowledge(offset)
    }

    /// As [`Self::keep_up`], at once.
    pub(super) fn acknowledge(&mut self, offset: u64) -> Result<(), Error> {
        self.acknowledged = Some(Instant::now());
        let mut out = BytesMut::new();
        encode_request([&b"REPLCONF"[..], b"ACK", offset.to_string().as_bytes()], &mut out);
        let sent = self.stream.write_all(&out).and_then(|()| self.stream.flush());
        sent.map_err(Error::lost(format!("sending to {}", self.name)))
    }
}
