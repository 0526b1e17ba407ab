//! What a command runs in, and the two ways to run one.
//!
//! For: the views [`Read`] and [`Write`] that command functions take, and [`read`]/[`write`], which the node
//! calls for each request. Leaves to others: finding the command ([`crate::resolve`]), the memory limit and
//! permissions (both decided by the node before a command gets here).
//! Invariants: an error reply is written here and nowhere else; a failed command leaves no other trace.
//! Called by: the apply task (`write`), connection tasks (`read`).

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_keyspace::{Db, DbIndex, Entry, EntryMut, Millis, Rng, Scope, StringValue, Value, Version};
use quorate_resp::Reply;

use crate::blocking::{BlockContext, BlockState, Ticket};
use crate::{Args, Command, Error, EventClass, Events, Flag, LocalNode, ReplyTime, Route, State, User};

/// What a reading command sees.
#[derive(Debug, Clone, Copy)]
pub struct Read<'a> {
    /// The replicated state.
    pub state: &'a State,
    /// The connection's database.
    pub db: DbIndex,
    /// Decides what exists: what expires at this time or before is gone. At or after the state's clock.
    pub now: Millis,
    /// The time that is told, and that times which are told are reckoned from.
    pub reply_time: ReplyTime,
    /// Seeds the choice of commands that answer at random.
    pub seed: u64,
    /// The node that answers, if one does.
    pub node: Option<&'a dyn LocalNode>,
    /// Where look-ups of keys are counted, if anywhere.
    pub lookups: Option<&'a Lookups>,
    /// Who asks, where that matters: a user who may not do everything, of a command that
    /// [asks for its user](Command::asks_user).
    pub user: Option<&'a User>,
}

/// How often reading commands looked for a key: `keyspace_hits` and `keyspace_misses` of `INFO`.
#[derive(Debug, Default)]
pub struct Lookups {
    /// Keys that were there.
    pub hits: AtomicU64,
    /// Keys that were not.
    pub misses: AtomicU64,
}

/// What a writing command sees.
#[derive(Debug)]
pub struct Write<'a> {
    /// The replicated state.
    pub state: &'a mut State,
    /// The connection's database.
    pub db: DbIndex,
    /// Agreed time of the batch.
    pub now: Millis,
    /// Log position of the batch, stamped on what changes.
    pub version: Version,
    /// The batch's random numbers.
    pub rng: &'a mut Rng,
    /// What the data may have grown to for a command that adds to it: see [`State::bytes_max`].
    pub bytes_max: usize,
    /// Collects keyspace notifications.
    pub events: &'a mut Events,
    /// Whether the command may wait, and whether it does.
    pub(crate) block_state: BlockState,
    /// The node that answers, if this one does: nothing of it may reach the state.
    pub node: Option<&'a dyn LocalNode>,
    /// Who asks, where that matters: see [`Read::user`].
    pub user: Option<&'a User>,
}

/// What the log entry and the connection add to a request.
#[derive(Debug)]
pub struct WriteContext<'a> {
    /// The connection's database.
    pub db: DbIndex,
    /// Agreed time of the batch.
    pub now: Millis,
    /// Log position of the batch.
    pub version: Version,
    /// The batch's random numbers.
    pub rng: &'a mut Rng,
    /// What the data may have grown to for a command that adds to it: see [`State::bytes_max`].
    pub bytes_max: usize,
    /// Collects keyspace notifications.
    pub events: &'a mut Events,
    /// The node that answers, if this one does: see [`Write::node`].
    pub node: Option<&'a dyn LocalNode>,
    /// Who asks, where that matters: see [`Read::user`].
    pub user: Option<&'a User>,
}

/// Runs a reading command and writes its reply, an error included.
///
/// A command of another route is refused with an error.
pub fn read(context: &Read<'_>, command: &Command, args: Args<'_>, reply: &mut Reply) {
    read_within(context.state.buffer_bytes_max(), context, command, args, reply);
}

/// As [`read`]; a reply of more than `bytes_max` bytes becomes an error.
pub fn read_within(
    bytes_max: usize,
    context: &Read<'_>,
    command: &Command,
    args: Args<'_>,
    reply: &mut Reply,
) {
    let result = check_feature_level(context.state, command).and_then(|()| match command.route {
        Route::Read(run) => {
            reply.bounded(bytes_max, |reply| run(context, args, reply)).unwrap_or(Err(Error::MemoryCeiling))
        }
        _ => Err(wrong_route(command)),
    });
    if let Err(error) = result {
        reply.error(&error.to_string());
    }
}

/// Runs a writing command, or a reading one at this point of the log, and writes its reply, an error included.
///
/// A command of another route is refused with an error.
pub fn write(
    state: &mut State,
    context: WriteContext<'_>,
    command: &Command,
    args: Args<'_>,
    reply: &mut Reply,
) {
    let blocked = write_or_block(state, context, None, command, args, reply);
    assert!(blocked.is_none(), "a command blocks only where blocking is allowed");
}

/// As [`write`](fn@write); where it may wait, a command that finds nothing to take (`BLPOP`) leaves a waiter and no reply.
/// Gives the waiter's ticket then.
///
/// Afterwards, those that wait for what the command has changed are to be served: [`crate::Service::serve`].
pub fn write_or_block(
    state: &mut State,
    context: WriteContext<'_>,
    wait: Option<BlockContext>,
    command: &Command,
    args: Args<'_>,
    reply: &mut Reply,
) -> Option<Ticket> {
    let WriteContext { db, now, version, rng, bytes_max, events, node, user } = context;
    if let Route::Read(_) = command.route {
        // The settings of one node are for replies alone: they do not reach what runs on every node.
        let shown = ReplyTime::new(now, now);
        let read =
            Read { state, db, now, reply_time: shown, seed: rng.next_u64(), node, lookups: None, user };
        self::read(&read, command, args, reply);
        return None;
    }
    // A script is no command that waits, and so are the commands in it not.
    let waiting = match wait {
        Some(wait) if command.waits.is_possible() => BlockState::Allowed(wait),
        _ => BlockState::Forbidden,
    };
    let mut write =
        Write { state, db, now, version, rng, bytes_max, events, block_state: waiting, node, user };
    if let Err(error) = write.run(command, args, reply) {
        reply.error(&error.to_string());
    }
    match write.block_state {
        BlockState::Blocked(ticket) => Some(ticket),
        BlockState::Forbidden | BlockState::Allowed(_) | BlockState::Retrying(_) => None,
    }
}

/// Session commands run on the node; reaching here with one is the caller's mistake, answered all the same.
fn wrong_route(command: &Command) -> Error {
    Error::Unsupported(command.full_name())
}

/// What an older node of the cluster does not know runs on none: they would differ from then on.
pub(crate) fn check_feature_level(state: &State, command: &Command) -> Result<(), Error> {
    if state.feature_level < command.level { Err(Error::TooNew(command.full_name())) } else { Ok(()) }
}

/// An option that an older node of the cluster does not know does nothing on any.
pub(crate) fn check_option_level(state: &State, command: &str, option: &str) -> Result<(), Error> {
    let is_known = state.feature_level >= State::NEWER_COMMANDS;
    if is_known { Ok(()) } else { Err(Error::TooNew(format!("{command} … {option}"))) }
}

impl<'a> Read<'a> {
    /// The connection's database.
    pub fn db(&self) -> &'a Db {
        self.state.keyspace.db(self.db)
    }

    /// The entry of a live key.
    pub fn get(&self, key: &[u8]) -> Option<&'a Entry> {
        let found = self.db().get(key, self.now);
        if let Some(lookups) = self.lookups {
            let counter = if found.is_some() { &lookups.hits } else { &lookups.misses };
            counter.fetch_add(1, Ordering::Relaxed);
        }
        found
    }

    /// The string at a key, if there is one.
    pub fn string(&self, key: &[u8]) -> Result<Option<&'a StringValue>, Error> {
        self.get(key).map(as_string).transpose()
    }

    /// A random generator of this read's own.
    pub fn rng(&self) -> Rng {
        Rng::from_u64(self.seed)
    }
}

impl Write<'_> {
    /// The same as a reader sees it.
    pub fn as_read(&self) -> Read<'_> {
        Read {
            state: self.state,
            db: self.db,
            now: self.now,
            reply_time: ReplyTime::new(self.now, self.now),
            seed: 0,
            node: None,
            lookups: None,
            user: self.user,
        }
    }

    /// Runs a command as a part of this one, as scripts do: in the same database (`self.db`, which the caller may
    /// change in between), at the same time and version, with the same random numbers, on every node alike.
    ///
    /// # Errors
    /// The command has failed: then it has written nothing to the reply and changed nothing. What ran before it
    /// stays. A command that needs a connection is refused, and one that adds data once the request, transaction or
    /// script that it is a part of has added too much.
    pub fn run(&mut self, command: &Command, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
        if command.flags.has(Flag::DenyOom) {
            if self.bytes_max != usize::MAX && self.state.used_bytes() > self.bytes_max {
                return Err(Error::OutOfMemory);
            }
            self.state.check_overdraft(0)?;
        }
        check_feature_level(self.state, command)?;
        if self.db != DbIndex::ZERO && command.flags.has(Flag::Write) {
            // `databases` may have been lowered since the connection selected it.
            self.state.settings.database(self.db.as_u8().into())?;
        }
        if !command.is_bounded() {
            self.free_garbage_before(command, args);
        }
        match command.route {
            Route::Write(run) => run(self, args, reply),
            Route::Read(run) => {
                let seed = self.rng.next_u64();
                let (state, db, now, user) = (&*self.state, self.db, self.now, self.user);
                let shown = ReplyTime::new(now, now);
                run(
                    &Read { state, db, now, reply_time: shown, seed, node: None, lookups: None, user },
                    args,
                    reply,
                )
            }
            _ => Err(wrong_route(command)),
        }
    }

    /// The memory ceiling counts a removed value as free, although it is only freed after the entry. So a command that
    /// may allocate much frees it first. Such a command does not run on the consensus thread.
    fn free_garbage_before(&mut self, command: &Command, args: Args<'_>) {
        if self.state.keyspace.garbage_bytes() > self.state.memory.reserve()
            && crate::work_bytes(self.state, self.db, command, args) > crate::SHORT_WORK_BYTES_MAX
        {
            drop(self.state.keyspace.take_garbage());
        }
    }

    /// The connection's database.
    pub fn db(&self) -> &Db {
        self.state.keyspace.db(self.db)
    }

    /// The connection's database, to change it.
    pub fn db_mut(&mut self) -> &mut Db {
        self.state.keyspace.db_mut(self.db)
    }

    /// The entry of a live key.
    pub fn get(&self, key: &[u8]) -> Option<&Entry> {
        self.db().get(key, self.now)
    }

    /// The entry of a live key, to change it: it counts as changed from now on.
    pub fn get_mut<'a>(&'a mut self, key: &'a [u8]) -> Option<EntryMut<'a>> {
        self.get_mut_within(key, Scope::Value)
    }

    /// As [`Write::get_mut`], for a change that stays within `scope`. That makes it cheaper in a script.
    pub(crate) fn get_mut_within<'a>(
        &'a mut self,
        key: &'a [u8],
        scope: Scope<'_, '_>,
    ) -> Option<EntryMut<'a>> {
        self.expire_if_needed(key);
        let (now, version) = (self.now, self.version);
        self.db_mut().get_mut_within(key, scope, now, version)
    }

    /// As [`Write::get_mut`], to add, change or remove only these fields or members.
    pub(crate) fn get_mut_elements<'a, 'e>(
        &'a mut self,
        key: &'a [u8],
        mut names: impl Iterator<Item = &'e [u8]>,
    ) -> Option<EntryMut<'a>> {
        self.get_mut_within(key, Scope::Elements(&mut names))
    }

    /// The string at a key, if there is one.
    pub fn string(&self, key: &[u8]) -> Result<Option<&StringValue>, Error> {
        self.get(key).map(as_string).transpose()
    }

    /// Stores a value, in place of whatever was there.
    pub fn set(&mut self, key: &[u8], value: Value, expires: Option<Millis>) {
        let (now, version) = (self.now, self.version);
        let old = self.db_mut().set(key, value, expires, version);
        let expired = old.as_ref().is_some_and(|old| old.is_expired(now));
        if expired {
            self.notify_expired(key, old.as_ref().and_then(Entry::expires));
        }
        if expired || old.is_none() {
            self.notify(EventClass::New, "new", key);
        }
    }

    /// Stores a string in place of another; the expiry of a live key stays.
    pub fn put_string(&mut self, key: &[u8], string: StringValue) {
        if let Some(mut entry) = self.get_mut(key) {
            *entry.value_mut() = Value::String(string);
            return;
        }
        self.set(key, Value::String(string), None);
    }

    /// Changes the string at a key in its place, an empty one if the key does not exist. `edit` may make it longer, and
    /// overwrites or removes only the bytes in `ranges`.
    ///
    /// # Panics
    /// The key holds another type, which the caller has to have ruled out.
    pub fn edit_string<T>(
        &mut self,
        key: &[u8],
        ranges: &[Range<usize>],
        edit: impl FnOnce(&mut StringValue) -> T,
    ) -> T {
        if let Some(mut entry) = self.get_mut_within(key, Scope::Bytes(ranges)) {
            let string = entry.value_mut().as_string_mut().expect("the caller has checked the type");
            return edit(string);
        }
        let mut string = StringValue::new(b"");
        let result = edit(&mut string);
        self.set(key, Value::String(string), None);
        result
    }

    /// Makes a string "raw", as one is that was written to although nothing of it changed: that is no change of the
    /// key, whose version stays.
    pub(crate) fn mark_raw(&mut self, key: &[u8]) {
        let Some(version) = self.get(key).map(Entry::version) else { return };
        let now = self.now;
        let Some(mut entry) = self.db_mut().get_mut_within(key, Scope::Bytes(&[]), now, version) else {
            return;
        };
        if let Some(string @ (StringValue::Int(_) | StringValue::Bytes(_))) =
            entry.value_mut().as_string_mut()
        {
            string.make_raw();
        }
    }

    /// Removes a live key.
    pub fn remove(&mut self, key: &[u8]) -> Option<Entry> {
        self.expire_if_needed(key);
        let (now, version) = (self.now, self.version);
        self.db_mut().remove(key, now, version)
    }

    /// Removes a key whose last element went.
    pub(crate) fn remove_emptied(&mut self, key: &[u8]) {
        self.remove(key);
        self.notify(EventClass::Generic, "del", key);
    }

    /// Gives a live key another expiry, or none; false if there is no such key.
    pub fn set_expiry(&mut self, key: &[u8], expires: Option<Millis>) -> bool {
        let (now, version) = (self.now, self.version);
        self.db_mut().set_expiry(key, expires, now, version)
    }

    /// Notes a keyspace event of the connection's database.
    #[inline]
    pub fn notify(&mut self, class: EventClass, name: &'static str, key: &[u8]) {
        self.events.notify(class, name, self.db, key);
    }

    /// A key that is about to be touched and has expired goes first, and with its event.
    fn expire_if_needed(&mut self, key: &[u8]) {
        let now = self.now;
        if self.events.is_wanted()
            && let Some(entry) = self.db().stored(key).filter(|entry| entry.is_expired(now))
        {
            let expires = entry.expires();
            self.db_mut().remove_expired(key, now);
            self.notify_expired(key, expires);
        }
    }

    /// Says that a key is gone: it expired itself at this time, or all fields of its hash have expired.
    fn notify_expired(&mut self, key: &[u8], expires: Option<Millis>) {
        if expires.is_some_and(|at| at <= self.now) {
            self.notify(EventClass::Expired, "expired", key);
        } else {
            self.notify(EventClass::Hash, "hexpired", key);
            self.notify(EventClass::Generic, "del", key);
        }
    }
}

/// The string of an entry, or the wrong type.
pub(crate) fn as_string(entry: &Entry) -> Result<&StringValue, Error> {
    entry.value().as_string().ok_or(Error::WrongType)
}
