//! Reads a value piece by piece with type-specific commands, and generates the commands that write it.
//!
//! ```text
//! string  GETRANGE …                 SET · APPEND …
//! list    LRANGE …                   RPUSH …
//! set     SSCAN …                    SADD …
//! hash    HSCAN … · HPEXPIRETIME     HSET … · HPEXPIREAT …
//! zset    ZSCAN …                    ZADD …
//! stream  XRANGE … · XINFO · XPENDING       XADD … · XSETID · XGROUP CREATE · XCLAIM …
//! ```
//!
//! Invariants: memory holds one piece, whose element count adapts to the elements' size; both sides are read the same
//! way, so equal values have equal digests. A value that changes while it is read may come out inconsistent, so the
//! caller compares it again.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use quorate_keyspace::ValueType;
use quorate_resp::Value;

use crate::compare::hashed;
use crate::{Connection, Error};

/// The size of a piece of a string. It is fixed, so that both sides split at the same offsets.
const TEXT_BYTES: usize = 1 << 20;
/// The target size of a piece. The step is halved at this size, and doubled below a quarter of it.
const PART_BYTES: usize = 256 << 10;
/// The initial and the maximum number of elements per request.
const STEP: usize = 64;
const STEP_MAX: usize = 4096;

/// A command's arguments.
pub(super) type Command = Vec<Bytes>;

/// A piece of a value, in the form of the commands that write it.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Piece {
    /// The words before the key.
    head: &'static [&'static str],
    /// The arguments after the key: one element, or one command, per unit.
    units: Vec<Vec<Bytes>>,
    /// Whether one command takes all units.
    joined: bool,
    /// Whether their order counts.
    ordered: bool,
    /// The index of an argument that changes between reads, which the digest ignores.
    volatile: Option<usize>,
}

impl Piece {
    fn elements(head: &'static [&'static str], ordered: bool, units: Vec<Vec<Bytes>>) -> Piece {
        Piece { head, units, joined: true, ordered, volatile: None }
    }

    fn commands_of(head: &'static [&'static str], units: Vec<Vec<Bytes>>) -> Piece {
        Piece { head, units, joined: false, ordered: false, volatile: None }
    }

    /// Returns the commands that write this piece to `key`.
    pub(super) fn commands(&self, key: &[u8]) -> Vec<Command> {
        let key = Bytes::copy_from_slice(key);
        let head = || {
            let words = self.head.iter().map(|word| Bytes::from_static(word.as_bytes()));
            words.chain([key.clone()]).collect::<Command>()
        };
        let command = |units: &[Vec<Bytes>]| {
            let mut command = head();
            command.extend(units.iter().flatten().cloned());
            command
        };
        match self.joined {
            true if self.units.is_empty() => Vec::new(),
            true => vec![command(&self.units)],
            false => self.units.iter().map(|unit| command(std::slice::from_ref(unit))).collect(),
        }
    }

    /// Bytes of what it holds.
    pub(super) fn len(&self) -> usize {
        self.units.iter().flatten().map(Bytes::len).sum()
    }
}

/// The digest of a value that is read in pieces.
#[derive(Debug, Default)]
pub(super) struct PiecesDigest {
    ordered: u64,
    unordered: u64,
    count: u64,
}

impl PiecesDigest {
    pub(super) fn add(&mut self, piece: &Piece) {
        for unit in &piece.units {
            let mut hasher = DefaultHasher::new();
            piece.head.last().hash(&mut hasher);
            let fixed = unit.iter().enumerate().filter(|(i, _)| Some(*i) != piece.volatile);
            fixed.for_each(|(_, arg)| arg.hash(&mut hasher));
            let hash = hasher.finish();
            self.count += 1;
            if piece.ordered {
                self.ordered = self.ordered.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(hash);
            } else {
                self.unordered = self.unordered.wrapping_add(hash);
            }
        }
    }

    pub(super) fn finish(self) -> u64 {
        hashed((self.ordered, self.unordered, self.count))
    }
}

/// The metadata that a server can report. Both sides are read with the source's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Details {
    /// When fields of hashes expire.
    pub(super) field_expiries: bool,
    /// How many entries a stream and a group have seen (Redis 7.0).
    pub(super) counters: bool,
}

/// The state of reading one value.
#[derive(Debug)]
pub(super) struct ValueReader {
    key: Vec<u8>,
    details: Details,
    phase: Phase,
    /// The number of elements per request.
    step: usize,
}

#[derive(Debug)]
enum Phase {
    Text(usize),
    List(usize),
    Scan(Scan, Bytes),
    FieldExpiries(Vec<Bytes>, Bytes),
    Entries(Bytes),
    Stream,
    Groups,
    Consumers(VecDeque<Bytes>),
    Pending(VecDeque<Bytes>, Bytes),
    /// Like `Pending`, with the claims whose entries are being looked up.
    Entry(VecDeque<Bytes>, Bytes, Vec<Vec<Bytes>>),
    Done,
}

#[derive(Debug, Clone, Copy)]
enum Scan {
    Set,
    Hash,
    SortedSet,
}

/// The reply of `HPEXPIRETIME` for a field that does not exist.
const NO_FIELD: i64 = -2;
const START: &[u8] = b"0";

impl ValueReader {
    /// Starts reading a value. Returns `None` for an unsupported type.
    pub(super) fn new(key: &[u8], kind: &[u8], details: Details) -> Option<ValueReader> {
        let scan = |scan| Phase::Scan(scan, Bytes::from_static(START));
        let phase = match ValueType::named(kind)? {
            ValueType::String => Phase::Text(0),
            ValueType::List => Phase::List(0),
            ValueType::Set => scan(Scan::Set),
            ValueType::Hash => scan(Scan::Hash),
            ValueType::SortedSet => scan(Scan::SortedSet),
            ValueType::Stream => Phase::Entries(Bytes::from_static(b"-")),
        };
        Some(ValueReader { key: key.to_vec(), details, phase, step: STEP })
    }

    pub(super) fn is_done(&self) -> bool {
        matches!(self.phase, Phase::Done)
    }

    /// Queues the requests for the next piece, and returns their number.
    pub(super) fn queue_requests(&self, server: &mut Connection) -> Result<usize, Error> {
        let key = self.key.as_slice();
        let step = self.step.to_string();
        let step = step.as_bytes();
        match &self.phase {
            Phase::Text(at) => {
                let (from, to) = (at.to_string(), (at + TEXT_BYTES - 1).to_string());
                server.queue(&[b"GETRANGE", key, from.as_bytes(), to.as_bytes()])?;
            }
            Phase::List(at) => {
                let (from, to) = (at.to_string(), (at + self.step - 1).to_string());
                server.queue(&[b"LRANGE", key, from.as_bytes(), to.as_bytes()])?;
            }
            Phase::Scan(scan, cursor) => {
                let command: &[u8] = match scan {
                    Scan::Set => b"SSCAN",
                    Scan::Hash => b"HSCAN",
                    Scan::SortedSet => b"ZSCAN",
                };
                server.queue(&[command, key, cursor, b"COUNT", step])?;
            }
            Phase::FieldExpiries(fields, _) => {
                let count = fields.len().to_string();
                let mut args: Vec<&[u8]> = vec![b"HPEXPIRETIME", key, b"FIELDS", count.as_bytes()];
                args.extend(fields.iter().map(|field| &field[..]));
                server.queue(&args)?;
            }
            Phase::Entries(from) => server.queue(&[b"XRANGE", key, from, b"+", b"COUNT", step])?,
            Phase::Stream => server.queue(&[b"XINFO", b"STREAM", key])?,
            Phase::Groups => server.queue(&[b"XINFO", b"GROUPS", key])?,
            Phase::Consumers(groups) => {
                for group in groups {
                    server.queue(&[b"XINFO", b"CONSUMERS", key, group])?;
                }
                return Ok(groups.len());
            }
            Phase::Pending(groups, from) => {
                let group = groups.front().map_or(&b""[..], |group| group);
                server.queue(&[b"XPENDING", key, group, from, b"+", step])?;
            }
            Phase::Entry(_, _, claims) => {
                for claim in claims {
                    server.queue(&[b"XRANGE", key, &claim[3], &claim[3]])?;
                }
                return Ok(claims.len());
            }
            Phase::Done => return Ok(0),
        }
        Ok(1)
    }

    /// Takes the replies, none of which is an error.
    pub(super) fn take(&mut self, replies: Vec<Value>) -> Vec<Piece> {
        let phase = std::mem::replace(&mut self.phase, Phase::Done);
        let reply = replies.first().unwrap_or(&Value::Null);
        match phase {
            Phase::Text(at) => {
                let text = bytes_of(reply);
                let head: &[&str] = if at == 0 { &["SET"] } else { &["APPEND"] };
                if text.len() == TEXT_BYTES {
                    self.phase = Phase::Text(at + TEXT_BYTES);
                } else if at > 0 && text.is_empty() {
                    return Vec::new();
                }
                vec![Piece::elements(head, true, vec![vec![text]])]
            }
            Phase::List(at) => {
                let elements: Vec<_> = items(reply).iter().map(|element| vec![bytes_of(element)]).collect();
                if elements.len() == self.step {
                    self.phase = Phase::List(at + self.step);
                }
                self.pieces(Piece::elements(&["RPUSH"], true, elements))
            }
            Phase::Scan(scan, _) => self.scanned(scan, items(reply)),
            Phase::FieldExpiries(fields, cursor) => {
                self.phase = scan_on(Scan::Hash, cursor);
                let one = || [Bytes::from_static(b"FIELDS"), Bytes::from_static(b"1")];
                // A field that has expired since `HSCAN` returned it must not stay without an expiry.
                let gone =
                    fields.iter().zip(items(reply)).filter(|(_, at)| at.as_integer() == Some(NO_FIELD));
                let gone =
                    Piece::elements(&["HDEL"], false, gone.map(|(field, _)| vec![field.clone()]).collect());
                let expiries = fields.into_iter().zip(items(reply)).filter_map(|(field, at)| {
                    let at = at.as_integer().filter(|at| *at >= 0)?;
                    Some([Bytes::from(at.to_string())].into_iter().chain(one()).chain([field]).collect())
                });
                vec![Piece::commands_of(&["HPEXPIREAT"], expiries.collect()), gone]
            }
            Phase::Entries(_) => self.entries(items(reply)),
            Phase::Stream => {
                self.phase = Phase::Groups;
                self.stream(reply)
            }
            Phase::Groups => {
                let mut names = VecDeque::new();
                let groups = items(reply).iter().map(|group| {
                    let name = field(group, "name");
                    names.push_back(name.clone());
                    let mut unit = vec![name, field(group, "last-delivered-id")];
                    let read = field(group, "entries-read");
                    if self.details.counters && !read.is_empty() {
                        unit.extend([Bytes::from_static(b"ENTRIESREAD"), read]);
                    }
                    unit
                });
                let pieces = vec![Piece::commands_of(&["XGROUP", "CREATE"], groups.collect())];
                if !names.is_empty() {
                    self.phase = Phase::Consumers(names);
                }
                pieces
            }
            Phase::Consumers(groups) => {
                let consumers = groups.iter().zip(&replies).flat_map(|(group, consumers)| {
                    items(consumers).iter().map(|consumer| vec![group.clone(), field(consumer, "name")])
                });
                let pieces = vec![Piece::commands_of(&["XGROUP", "CREATECONSUMER"], consumers.collect())];
                self.phase = Phase::Pending(groups, Bytes::from_static(b"-"));
                pieces
            }
            Phase::Pending(groups, _) => {
                self.pending(groups, items(reply));
                Vec::new()
            }
            Phase::Entry(groups, from, claims) => {
                self.phase = if groups.is_empty() { Phase::Done } else { Phase::Pending(groups, from) };
                // A message whose entry is gone cannot be claimed.
                let claims = claims.into_iter().zip(&replies).filter(|(_, found)| !items(found).is_empty());
                let claims = claims.map(|(claim, _)| claim).collect();
                vec![Piece { volatile: Some(5), ..Piece::commands_of(&["XCLAIM"], claims) }]
            }
            Phase::Done => Vec::new(),
        }
    }

    /// Adapts the step to the size of `piece`, and returns it.
    fn pieces(&mut self, piece: Piece) -> Vec<Piece> {
        if piece.len() >= PART_BYTES {
            self.step = (self.step / 2).max(1);
        } else if piece.len() < PART_BYTES / 4 {
            self.step = (self.step * 2).min(STEP_MAX);
        }
        vec![piece]
    }

    fn scanned(&mut self, scan: Scan, page: &[Value]) -> Vec<Piece> {
        let cursor = page.first().map(bytes_of).unwrap_or_default();
        let found: Vec<Bytes> = page.get(1).map(items).unwrap_or_default().iter().map(bytes_of).collect();
        self.phase = scan_on(scan, cursor.clone());
        let piece = match scan {
            Scan::Set => {
                Piece::elements(&["SADD"], false, found.into_iter().map(|member| vec![member]).collect())
            }
            Scan::Hash => {
                let pairs: Vec<Vec<Bytes>> =
                    found.as_chunks::<2>().0.iter().map(|pair| pair.to_vec()).collect();
                if self.details.field_expiries && !pairs.is_empty() {
                    let fields = pairs.iter().map(|pair| pair[0].clone()).collect();
                    self.phase = Phase::FieldExpiries(fields, cursor);
                }
                Piece::elements(&["HSET"], false, pairs)
            }
            Scan::SortedSet => {
                let pair = |[member, text]: &[Bytes; 2]| vec![score(text), member.clone()];
                Piece::elements(&["ZADD"], false, found.as_chunks().0.iter().map(pair).collect())
            }
        };
        self.pieces(piece)
    }

    fn entries(&mut self, found: &[Value]) -> Vec<Piece> {
        let entries: Vec<Vec<Bytes>> = found
            .iter()
            .filter_map(|entry| {
                let [id, fields] = items(entry) else { return None };
                Some([bytes_of(id)].into_iter().chain(items(fields).iter().map(bytes_of)).collect())
            })
            .collect();
        self.phase = match entries.last() {
            Some(last) if entries.len() == self.step => Phase::Entries(next_id(&last[0])),
            _ => Phase::Stream,
        };
        let piece = Piece { ordered: true, ..Piece::commands_of(&["XADD"], entries) };
        self.pieces(piece)
    }

    /// Writes a stream's metadata. A temporary group creates the stream if it has no entries.
    fn stream(&self, about: &Value) -> Vec<Piece> {
        let temporary_group = Bytes::from_static(b"quorate:import");
        let [start, make] = [&b"0"[..], b"MKSTREAM"].map(Bytes::from_static);
        let mut last = vec![field(about, "last-generated-id")];
        if self.details.counters {
            for (option, name) in
                [("ENTRIESADDED", "entries-added"), ("MAXDELETEDID", "max-deleted-entry-id")]
            {
                let value = field(about, name);
                if !value.is_empty() {
                    last.extend([Bytes::from_static(option.as_bytes()), value]);
                }
            }
        }
        vec![
            Piece::commands_of(&["XGROUP", "CREATE"], vec![vec![temporary_group.clone(), start, make]]),
            Piece::commands_of(&["XGROUP", "DESTROY"], vec![vec![temporary_group]]),
            Piece::commands_of(&["XSETID"], vec![last]),
        ]
    }

    fn pending(&mut self, mut groups: VecDeque<Bytes>, found: &[Value]) {
        let group = groups.front().cloned().unwrap_or_default();
        let word = |word: &'static str| Bytes::from_static(word.as_bytes());
        let claims: Vec<Vec<Bytes>> = found
            .iter()
            .filter_map(|message| {
                let [id, consumer, idle, count] = items(message) else { return None };
                let mut claim = vec![group.clone(), bytes_of(consumer), word("0"), bytes_of(id)];
                claim.extend([word("IDLE"), number(idle), word("RETRYCOUNT"), number(count)]);
                claim.extend([word("FORCE"), word("JUSTID")]);
                Some(claim)
            })
            .collect();
        let next = match claims.last() {
            Some(last) if claims.len() == self.step => next_id(&last[3]),
            _ => {
                groups.pop_front();
                Bytes::from_static(b"-")
            }
        };
        self.phase = match (claims.is_empty(), groups.is_empty()) {
            (false, _) => Phase::Entry(groups, next, claims),
            (true, false) => Phase::Pending(groups, next),
            (true, true) => Phase::Done,
        };
    }
}

fn scan_on(scan: Scan, cursor: Bytes) -> Phase {
    if cursor.is_empty() || cursor == START { Phase::Done } else { Phase::Scan(scan, cursor) }
}

/// Normalizes a score's text, which differs between servers.
fn score(text: &Bytes) -> Bytes {
    let number = std::str::from_utf8(text).ok().and_then(|text| text.parse::<f64>().ok());
    // Adding 0.0 normalizes -0.0.
    number.map_or_else(|| text.clone(), |number| Bytes::from((number + 0.0).to_string()))
}

/// Returns the successor of a stream id.
fn next_id(id: &[u8]) -> Bytes {
    let parts = std::str::from_utf8(id).ok().and_then(|id| {
        let (millis, number) = id.split_once('-')?;
        Some((millis.parse::<u64>().ok()?, number.parse::<u64>().ok()?))
    });
    match parts {
        Some((millis, u64::MAX)) => Bytes::from(format!("{}-0", millis.saturating_add(1))),
        Some((millis, number)) => Bytes::from(format!("{millis}-{}", number + 1)),
        None => Bytes::from_static(b"+"),
    }
}

/// A text, or a number as one.
pub(super) fn bytes_of(value: &Value) -> Bytes {
    match value {
        Value::Bulk(bytes) | Value::Simple(bytes) => bytes.clone(),
        other => number(other),
    }
}

fn number(value: &Value) -> Bytes {
    value.as_integer().map(|number| Bytes::from(number.to_string())).unwrap_or_default()
}

pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().unwrap_or_default()
}

/// Looks up `name` in a flat array of names and values.
pub(super) fn field(pairs: &Value, name: &str) -> Bytes {
    let mut pairs = items(pairs).as_chunks().0.iter();
    pairs.find(|[key, _]| key.as_str() == Some(name)).map(|[_, value]| bytes_of(value)).unwrap_or_default()
}
