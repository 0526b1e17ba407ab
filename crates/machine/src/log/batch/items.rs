//! Encoding and decoding of the requests in a batch. [`super`] documents the layout.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_commands::{Args, Command, Credential, PasswordHash, Principal, Ticket, Unblock, resolve};
use quorate_keyspace::{DbIndex, Millis, Version};
use smallvec::SmallVec;

use super::{DecodeError, FORMAT_VERSION, HEADER_BYTES, KIND_BATCH, Origin, u64_at};

/// Database, flags and zeros, between a request's length and its body.
const REQUEST_HEADER_BYTES: usize = 4;
const FLAGS_PLAIN: u8 = 0;
const FLAGS_TRANSACTION: u8 = 1;
const FLAGS_REBLOCK: u8 = 2;
const FLAGS_UNBLOCK: u8 = 4;
const FLAGS_INTERNAL: u8 = 8;
const FLAGS_AS_USER: u8 = 16;
const FLAGS_PRINCIPAL: u8 = 32;
const CONFIRMED: u8 = 0;
const PASSWORD: u8 = 1;
const ANONYMOUS: u8 = 2;

/// A watched key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Watched {
    /// Its database.
    pub db: DbIndex,
    /// Its name.
    pub key: Bytes,
    /// Its [`quorate_keyspace::Db::key_version`] at the time of `WATCH`.
    pub version: Version,
}

/// The arguments of a request in a batch.
pub type RequestArgs<'a> = SmallVec<&'a [u8], 8>;

/// Collects requests into a batch.
#[derive(Debug)]
pub struct BatchBuilder {
    buffer: BytesMut,
    requests: u32,
}

impl BatchBuilder {
    pub fn with_capacity(bytes: usize) -> BatchBuilder {
        let mut buffer = BytesMut::with_capacity(bytes.max(HEADER_BYTES));
        buffer.put_bytes(0, HEADER_BYTES);
        BatchBuilder { buffer, requests: 0 }
    }

    /// Names the login of the items that follow, of which there must be one. `None`, as at the start of a batch, exempts
    /// them from ACLs. Needs [`quorate_commands::State::JUDGED_REQUESTS`].
    pub fn set_principal(&mut self, principal: Option<Principal<'_>>) {
        let start = self.begin_request(DbIndex::ZERO, FLAGS_PRINCIPAL);
        if let Some(Principal { name, version, credential }) = principal {
            self.buffer.put_u64_le(version);
            match credential {
                Credential::Confirmed => self.buffer.put_u8(CONFIRMED),
                Credential::Anonymous => self.buffer.put_u8(ANONYMOUS),
                Credential::Password(PasswordHash(hash)) => {
                    self.buffer.put_u8(PASSWORD);
                    self.buffer.put_slice(&hash);
                }
            }
            self.buffer.put_slice(name);
        }
        self.end_request(start);
    }

    /// Adds a client's request. `user` is set only in a batch without principals, if its permissions are restricted.
    pub fn push<'a>(
        &mut self,
        db: DbIndex,
        user: Option<&[u8]>,
        args: impl ExactSizeIterator<Item = &'a [u8]>,
    ) {
        self.put_request(db, user, args);
        self.requests += 1;
    }

    /// Adds an internal request, which only nodes send.
    pub fn push_internal<'a>(&mut self, args: impl ExactSizeIterator<Item = &'a [u8]>) {
        let start = self.begin_request(DbIndex::ZERO, FLAGS_INTERNAL);
        self.put_args(args);
        self.end_request(start);
        self.requests += 1;
    }

    /// Adds a transaction: its watched keys, and those of its requests that write.
    pub fn push_transaction<'a, I>(
        &mut self,
        watched: &[Watched],
        requests: impl ExactSizeIterator<Item = (DbIndex, Option<&'a [u8]>, I)>,
    ) where
        I: ExactSizeIterator<Item = &'a [u8]>,
    {
        let start = self.begin_request(DbIndex::ZERO, FLAGS_TRANSACTION);
        self.put_len(watched.len());
        for key in watched {
            self.buffer.put_u8(key.db.as_u8());
            self.buffer.put_bytes(0, 3);
            self.buffer.put_u64_le(key.version.0);
            self.put_len(key.key.len());
            self.buffer.put_slice(&key.key);
        }
        self.put_len(requests.len());
        for (db, user, args) in requests {
            self.put_request(db, user, args);
        }
        self.end_request(start);
        self.requests += 1;
    }

    /// Adds a request that blocks again, until its original deadline.
    pub fn push_reblock<'a>(
        &mut self,
        db: DbIndex,
        deadline: Option<Millis>,
        args: impl ExactSizeIterator<Item = &'a [u8]>,
    ) {
        let start = self.begin_request(db, FLAGS_REBLOCK);
        self.buffer.put_i64_le(deadline.map_or(i64::MIN, |deadline| deadline.0));
        self.put_args(args);
        self.end_request(start);
        self.requests += 1;
    }

    /// Adds a request to unblock a waiter.
    pub fn push_unblock(&mut self, ticket: Ticket, how: Unblock) {
        let start = self.begin_request(DbIndex::ZERO, FLAGS_UNBLOCK);
        self.buffer.put_u64_le(ticket.0);
        self.buffer.put_u8(how as u8);
        self.buffer.put_bytes(0, 7);
        self.end_request(start);
        self.requests += 1;
    }

    fn put_request<'a>(
        &mut self,
        db: DbIndex,
        user: Option<&[u8]>,
        args: impl ExactSizeIterator<Item = &'a [u8]>,
    ) {
        let start = self.begin_request(db, if user.is_some() { FLAGS_AS_USER } else { FLAGS_PLAIN });
        if let Some(user) = user {
            self.put_len(user.len());
            self.buffer.put_slice(user);
        }
        self.put_args(args);
        self.end_request(start);
    }

    fn put_args<'a>(&mut self, args: impl ExactSizeIterator<Item = &'a [u8]>) {
        self.put_len(args.len());
        for arg in args {
            self.put_len(arg.len());
            self.buffer.put_slice(arg);
        }
    }

    fn begin_request(&mut self, db: DbIndex, flags: u8) -> usize {
        let start = self.buffer.len();
        self.buffer.put_u32_le(0);
        self.buffer.put_u8(db.as_u8());
        self.buffer.put_u8(flags);
        self.buffer.put_bytes(0, 2);
        start
    }

    fn end_request(&mut self, start: usize) {
        let length = u32::try_from(self.buffer.len() - start - 4).expect("the session bounds a request");
        self.buffer[start..start + 4].copy_from_slice(&length.to_le_bytes());
    }

    fn put_len(&mut self, len: usize) {
        self.buffer.put_u32_le(u32::try_from(len).expect("the session bounds a request and its parts"));
    }

    /// Returns the number of items so far.
    pub fn items(&self) -> usize {
        self.requests as usize
    }

    /// Finishes the batch under its sequence number. The leader fills in the timestamp.
    pub fn seal(mut self, origin: Origin, sequence: u64) -> BytesMut {
        let head = &mut self.buffer[..HEADER_BYTES];
        head[0] = FORMAT_VERSION;
        head[1] = KIND_BATCH;
        head[4..8].copy_from_slice(&self.requests.to_le_bytes());
        head[24..32].copy_from_slice(&origin.node.0.to_le_bytes());
        head[32..40].copy_from_slice(&origin.incarnation.to_le_bytes());
        head[40..48].copy_from_slice(&sequence.to_le_bytes());
        self.buffer
    }
}

/// One request of a batch.
#[derive(Debug, Clone)]
pub struct BatchRequest<'a> {
    /// The database that the connection had selected.
    pub db: DbIndex,
    /// The arguments as sent.
    pub args: RequestArgs<'a>,
    /// The command that they name. `None` if the request fails to resolve, which it does on every node.
    pub command: Option<&'static Command>,
    /// In a batch without principals: the calling user, if it is restricted and the command checks permissions at apply.
    pub user: Option<&'a [u8]>,
}

impl<'a> BatchRequest<'a> {
    pub fn new(db: DbIndex, user: Option<&'a [u8]>, args: RequestArgs<'a>) -> BatchRequest<'a> {
        let command = resolve(Args::new(&args)).ok();
        BatchRequest { db, args, command, user }
    }
}

impl PartialEq for BatchRequest<'_> {
    fn eq(&self, other: &Self) -> bool {
        // The command follows from the arguments.
        (self.db, &self.args, self.user) == (other.db, &other.args, other.user)
    }
}

impl Eq for BatchRequest<'_> {}

/// A watched key in a batch: its database, its expected version, and its name.
pub type WatchedKey<'a> = (DbIndex, Version, &'a [u8]);

/// The unit of atomic execution in a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BatchItem<'a> {
    /// One request, with its original deadline if it blocks again after its waiter was lost.
    Request(BatchRequest<'a>, Option<Option<Millis>>),
    /// An internal request of a node; see [`crate::state::internal`].
    Internal(RequestArgs<'a>),
    /// Requests that are executed together, unless a watched key has changed.
    Transaction { watched: Vec<WatchedKey<'a>>, requests: Vec<BatchRequest<'a>> },
    /// Unblocks a waiter.
    Unblock { ticket: Ticket, how: Unblock },
}

impl BatchBuilder {
    /// Re-encodes a decoded item, for tests and fuzz targets.
    pub fn push_item(&mut self, item: &BatchItem<'_>) {
        match item {
            BatchItem::Request(request, Some(deadline)) => {
                self.push_reblock(request.db, *deadline, request.args.iter().copied());
            }
            BatchItem::Request(request, None) => {
                self.push(request.db, request.user, request.args.iter().copied())
            }
            BatchItem::Internal(args) => self.push_internal(args.iter().copied()),
            BatchItem::Transaction { watched, requests } => {
                let watched: Vec<_> = watched
                    .iter()
                    .map(|(db, version, key)| Watched {
                        db: *db,
                        key: Bytes::copy_from_slice(key),
                        version: *version,
                    })
                    .collect();
                let requests =
                    requests.iter().map(|request| (request.db, request.user, request.args.iter().copied()));
                self.push_transaction(&watched, requests);
            }
            BatchItem::Unblock { ticket, how } => self.push_unblock(*ticket, *how),
        }
    }
}

/// An iterator over the requests of a batch.
#[derive(Debug, Clone)]
pub struct Requests<'a> {
    pub(super) data: &'a [u8],
    pub(super) position: usize,
    pub(super) left: u32,
    pub(super) principal: Option<Principal<'a>>,
}

impl<'a> Requests<'a> {
    /// Returns the error for the current position.
    pub fn malformed(&self) -> DecodeError {
        DecodeError::Malformed(self.position)
    }

    pub fn remaining(&self) -> usize {
        self.left as usize
    }

    /// Returns the login of the last item.
    pub fn principal(&self) -> Option<Principal<'a>> {
        self.principal
    }

    /// Drops all but the first `count` items.
    pub fn truncate(&mut self, count: u32) {
        let mut rest = self.clone();
        if count < self.left && rest.by_ref().take(count as usize).all(|item| item.is_ok()) {
            (self.data, self.left) = (&self.data[..rest.position], count);
        }
    }

    fn read(&mut self) -> Option<BatchItem<'a>> {
        let mut rest = self.data.get(self.position..)?;
        let mut frame = read_frame(&mut rest)?;
        if let (_, FLAGS_PRINCIPAL, body) = frame {
            self.principal = if body.is_empty() { None } else { Some(read_principal(body)?) };
            frame = read_frame(&mut rest)?;
        }
        let item = read_item(frame)?;
        self.position = self.data.len() - rest.len();
        Some(item)
    }
}

fn read_principal(mut body: &[u8]) -> Option<Principal<'_>> {
    let version = u64_at(take(&mut body, 8)?, 0);
    let credential = match *take(&mut body, 1)? {
        [CONFIRMED] => Credential::Confirmed,
        [PASSWORD] => Credential::Password(PasswordHash(take(&mut body, 32)?.try_into().ok()?)),
        [ANONYMOUS] => Credential::Anonymous,
        _ => return None,
    };
    Some(Principal { name: body, version, credential })
}

fn read_item((db, flags, mut body): (DbIndex, u8, &[u8])) -> Option<BatchItem<'_>> {
    match flags {
        FLAGS_INTERNAL => return read_args(body).map(BatchItem::Internal),
        FLAGS_TRANSACTION => {}
        FLAGS_REBLOCK => {
            let deadline = u64_at(take(&mut body, 8)?, 0) as i64;
            let deadline = (deadline != i64::MIN).then_some(Millis(deadline));
            let args = read_args(body)?;
            return Some(BatchItem::Request(BatchRequest::new(db, None, args), Some(deadline)));
        }
        FLAGS_UNBLOCK => {
            let ticket = Ticket(u64_at(take(&mut body, 8)?, 0));
            let how = Unblock::ALL.get(usize::from(*body.first()?)).copied()?;
            return (body.len() == 8).then_some(BatchItem::Unblock { ticket, how });
        }
        _ => return read_request(db, flags, body).map(|request| BatchItem::Request(request, None)),
    }
    let count = take_u32(&mut body)?;
    let mut watched = Vec::new();
    for _ in 0..count {
        let head = take(&mut body, 12)?;
        let version = Version(u64_at(head, 4));
        let len = take_u32(&mut body)?;
        watched.push((DbIndex::new(i64::from(head[0]))?, version, take(&mut body, len)?));
    }
    let count = take_u32(&mut body)?;
    let mut requests = Vec::new();
    for _ in 0..count {
        let (db, flags, args) = read_frame(&mut body)?;
        requests.push(read_request(db, flags, args)?);
    }
    body.is_empty().then_some(BatchItem::Transaction { watched, requests })
}

fn read_request(db: DbIndex, flags: u8, mut body: &[u8]) -> Option<BatchRequest<'_>> {
    let user = match flags {
        FLAGS_PLAIN => None,
        FLAGS_AS_USER => {
            let len = take_u32(&mut body)?;
            Some(take(&mut body, len)?)
        }
        _ => return None,
    };
    Some(BatchRequest::new(db, user, read_args(body)?))
}

/// Reads a request's database, flags and body.
fn read_frame<'a>(from: &mut &'a [u8]) -> Option<(DbIndex, u8, &'a [u8])> {
    let length = take_u32(from)?;
    let mut frame = take(from, length)?;
    let head = take(&mut frame, REQUEST_HEADER_BYTES)?;
    Some((DbIndex::new(i64::from(head[0]))?, head[1], frame))
}

fn read_args(mut body: &[u8]) -> Option<RequestArgs<'_>> {
    let argc = take_u32(&mut body)?;
    // Each argument takes at least its length field: the count cannot reserve more than is there.
    let mut args = RequestArgs::with_capacity(argc.min(body.len() / 4));
    for _ in 0..argc {
        let size = take_u32(&mut body)?;
        args.push(take(&mut body, size)?);
    }
    (body.is_empty() && !args.is_empty()).then_some(args)
}

fn take<'a>(from: &mut &'a [u8], bytes: usize) -> Option<&'a [u8]> {
    let (taken, rest) = from.split_at_checked(bytes)?;
    *from = rest;
    Some(taken)
}

fn take_u32(from: &mut &[u8]) -> Option<usize> {
    let (word, rest) = from.split_first_chunk::<4>()?;
    *from = rest;
    Some(u32::from_le_bytes(*word) as usize)
}

impl<'a> Iterator for Requests<'a> {
    type Item = Result<BatchItem<'a>, DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.left == 0 {
            let trailing = self.position < self.data.len();
            self.position = self.data.len();
            return trailing.then_some(Err(DecodeError::Malformed(self.position)));
        }
        self.left -= 1;
        match self.read() {
            Some(item) => Some(Ok(item)),
            None => {
                let at = self.position;
                self.left = 0;
                self.position = self.data.len();
                Some(Err(DecodeError::Malformed(at)))
            }
        }
    }
}
