//! The execution contexts of commands, [`Read`] and [`Write`], and the entry points that run a command.
//!
//! The apply task calls [`write`](fn@write), and connection tasks call [`read`]. The node has already resolved the
//! command and checked permissions and the memory limit. Error replies are written only here, and a failed command has
//! no other effect.

use std::cell::Cell;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_keyspace::{
    Db, DbIndex, Entry, EntryMut, Millis, Place, Rng, Scope, StringValue, Value, Version,
};
use quorate_resp::Reply;

use crate::blocking::{BlockContext, BlockState, Ticket};
use crate::{
    Accesses, Args, Command, Error, EventClass, Events, Flag, LocalNode, ReplyTime, Route, State, User,
};

/// The context of a read-only command.
#[derive(Debug, Clone, Copy)]
pub struct Read<'a> {
    /// The replicated state.
    pub state: &'a State,
    /// The connection's database.
    pub db: DbIndex,
    /// Keys that expire at or before this time do not exist. Never earlier than the state's clock.
    pub now: Millis,
    /// The time that replies report and compute TTLs from. Commands get it from [`Read::clock`].
    pub reply_time: ReplyTime,
    /// The seed for commands with random replies. They use it through [`Read::rng`].
    pub seed: u64,
    /// The local node, if it replies to this request.
    pub node: Option<&'a dyn LocalNode>,
    /// The counters for key lookups, if they are counted.
    pub lookups: Option<&'a Lookups>,
    /// The calling user, if it is restricted and the command [needs it](Command::asks_user).
    pub user: Option<&'a User>,
    /// The memory limit of the node, if the read runs on that node alone. With `None`, the voters' limits bound it.
    pub memory_limit: Option<u64>,
    /// Records the inputs that the command uses, in the trial of a script.
    pub used: Option<&'a UsedInputs>,
    /// Records the keys that are looked up. The entry points set it.
    pub accesses: Option<&'a Accesses<'a>>,
}

/// Which inputs a read has used that would differ in another run on the same state.
#[derive(Debug, Default)]
pub struct UsedInputs {
    pub(crate) random: Cell<bool>,
    pub(crate) clock: Cell<bool>,
}

/// `keyspace_hits` and `keyspace_misses` of `INFO`.
#[derive(Debug, Default)]
pub struct Lookups {
    /// Lookups that found the key.
    pub hits: AtomicU64,
    /// Lookups that did not.
    pub misses: AtomicU64,
}

/// The context of a write command.
#[derive(Debug)]
pub struct Write<'a> {
    /// The replicated state.
    pub state: &'a mut State,
    /// The connection's database.
    pub db: DbIndex,
    /// The batch's cluster time.
    pub now: Millis,
    /// The batch's log position, which becomes the version of changed keys.
    pub version: Version,
    /// The batch's random number generator.
    pub rng: &'a mut Rng,
    /// The memory use above which `denyoom` commands fail: see [`State::bytes_max`].
    pub bytes_max: usize,
    /// Collects keyspace notifications.
    pub events: &'a mut Events,
    pub(crate) block_state: BlockState,
    pub(crate) accesses: Option<&'a Accesses<'a>>,
    /// The local node, if it replies to this request. It must not affect the state.
    pub node: Option<&'a dyn LocalNode>,
    /// The calling user: see [`Read::user`].
    pub user: Option<&'a User>,
}

/// The inputs that a write takes from its log entry and its connection.
#[derive(Debug)]
pub struct WriteContext<'a> {
    /// The connection's database.
    pub db: DbIndex,
    /// The batch's cluster time.
    pub now: Millis,
    /// Log position of the batch.
    pub version: Version,
    /// The batch's random number generator.
    pub rng: &'a mut Rng,
    /// The memory use above which `denyoom` commands fail: see [`State::bytes_max`].
    pub bytes_max: usize,
    /// Collects keyspace notifications.
    pub events: &'a mut Events,
    /// The local node: see [`Write::node`].
    pub node: Option<&'a dyn LocalNode>,
    /// The calling user: see [`Read::user`].
    pub user: Option<&'a User>,
}

/// Runs a read-only command and writes its reply or error. A command with another route gets an error.
pub fn read(context: &Read<'_>, command: &Command, args: Args<'_>, reply: &mut Reply) {
    read_within(context.buffer_bytes_max(), context, command, args, reply);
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
        Route::Read(run) => context.recording_accesses(|context| {
            reply.bounded(bytes_max, |reply| run(context, args, reply)).unwrap_or(Err(Error::MemoryCeiling))
        }),
        _ => Err(wrong_route(command)),
    });
    if let Err(error) = result {
        reply.error(&error.to_string());
    }
}

/// Runs a write, or a read at this log position, and writes its reply or error. A command with another route gets an
/// error.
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

/// Like [`write`](fn@write), but a command such as `BLPOP` may block. It then writes no reply and returns its ticket.
///
/// The caller must serve the ready keys afterwards: [`crate::Unblocker::serve_ready_keys`].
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
        // A read may see the local node, because it affects only the reply.
        let read = Read { seed: rng.next_u64(), node, user, ..Read::new(state, db, now) };
        self::read(&read, command, args, reply);
        return None;
    }
    // A script is not a blocking command, so the commands that it calls cannot block either.
    let block_state = match wait {
        Some(wait) if command.waits.is_possible() => BlockState::Allowed(wait),
        _ => BlockState::Forbidden,
    };
    let recorded = Accesses::new(node, now);
    let accesses = recorded.as_ref();
    let mut write =
        Write { state, db, now, version, rng, bytes_max, events, block_state, accesses, node, user };
    if let Err(error) = write.run(command, args, reply) {
        reply.error(&error.to_string());
    }
    let ticket = match write.block_state {
        BlockState::Blocked(ticket) => Some(ticket),
        BlockState::Forbidden | BlockState::Allowed(_) | BlockState::Retrying(_) => None,
    };
    if let Some(recorded) = recorded {
        recorded.finish(state, Some(version));
    }
    ticket
}

/// The error for a command that the caller should have routed elsewhere.
fn wrong_route(command: &Command) -> Error {
    Error::Unsupported(command.full_name())
}

/// Rejects a command above the cluster's feature level: an older node could not run it and would diverge.
pub(crate) fn check_feature_level(state: &State, command: &Command) -> Result<(), Error> {
    if state.feature_level < command.level { Err(Error::TooNew(command.full_name())) } else { Ok(()) }
}

/// Rejects an option that needs the feature level [`State::NEWER_COMMANDS`] until the cluster has reached it.
pub(crate) fn check_option_level(state: &State, command: &str, option: &str) -> Result<(), Error> {
    let is_known = state.feature_level >= State::NEWER_COMMANDS;
    if is_known { Ok(()) } else { Err(Error::TooNew(format!("{command} … {option}"))) }
}

impl<'a> WriteContext<'a> {
    /// Returns the context of a write to database 0, without a memory limit, a node or a user.
    pub fn new(now: Millis, version: Version, rng: &'a mut Rng, events: &'a mut Events) -> WriteContext<'a> {
        let (db, bytes_max) = (DbIndex::ZERO, usize::MAX);
        WriteContext { db, now, version, rng, bytes_max, events, node: None, user: None }
    }
}

impl<'a> Read<'a> {
    /// Returns the context of a read at `now`, with seed 0, and without a node or a user.
    #[inline]
    pub fn new(state: &'a State, db: DbIndex, now: Millis) -> Read<'a> {
        Read {
            state,
            db,
            now,
            reply_time: ReplyTime::new(now, now),
            seed: 0,
            node: None,
            lookups: None,
            user: None,
            memory_limit: None,
            used: None,
            accesses: None,
        }
    }

    /// The connection's database.
    pub fn db(&self) -> &'a Db {
        self.state.keyspace.db(self.db)
    }

    /// The entry of a live key. The lookup counts as an access.
    pub fn get(&self, key: &[u8]) -> Option<&'a Entry> {
        let entry = self.peek(key)?;
        if let Some(accesses) = self.accesses {
            accesses.record(self.state, self.db, key, entry);
        }
        Some(entry)
    }

    /// As [`Read::get`], for a command that only inspects the key, which is not an access.
    pub(crate) fn peek(&self, key: &[u8]) -> Option<&'a Entry> {
        let found = self.db().get(key, self.now);
        if let Some(lookups) = self.lookups {
            let counter = if found.is_some() { &lookups.hits } else { &lookups.misses };
            counter.fetch_add(1, Ordering::Relaxed);
        }
        found
    }

    /// The string at a key, if there is one.
    pub fn string(&self, key: &[u8]) -> Result<Option<&'a StringValue>, Error> {
        typed(self.get(key), Value::as_string)
    }

    /// Returns a random number generator for this read.
    pub fn rng(&self) -> Rng {
        if let Some(used) = self.used {
            used.random.set(true);
        }
        Rng::from_u64(self.seed)
    }

    /// Returns the time that replies report.
    pub fn clock(&self) -> ReplyTime {
        if let Some(used) = self.used {
            used.clock.set(true);
        }
        self.reply_time
    }
}

impl Write<'_> {
    /// Returns a read-only view.
    pub fn as_read(&self) -> Read<'_> {
        Read { user: self.user, accesses: self.accesses, ..Read::new(self.state, self.db, self.now) }
    }

    /// Runs a nested command, as scripts do, with the same database, time, version and random number generator. The
    /// caller may change `self.db` between calls.
    ///
    /// # Errors
    /// The command failed, wrote no reply and changed nothing; earlier commands keep their effects. Session commands
    /// are rejected. So are `denyoom` commands once the enclosing request, transaction or script has added too much
    /// data.
    pub fn run(&mut self, command: &Command, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
        if self.state.keyspace.is_fork() {
            self.state.admit_on_fork(self.db, command, args)?;
        }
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
        if command.flags.has(Flag::DenyOom) || !command.is_bounded() {
            self.free_garbage_before(command, args);
        }
        match command.route {
            Route::Write(run) => run(self, args, reply),
            Route::Read(run) => {
                let seed = self.rng.next_u64();
                run(&Read { seed, ..self.as_read() }, args, reply)
            }
            _ => Err(wrong_route(command)),
        }
    }

    /// The memory ceiling counts a removed value as free, although it is only freed after the entry. So a command frees
    /// it first if the command may allocate much, or if earlier ones of the entry have done so together.
    fn free_garbage_before(&mut self, command: &Command, args: Args<'_>) {
        let is_large = || {
            !command.is_bounded()
                && crate::work_estimate::own_work_bytes(self.state, self.db, command, args)
                    > crate::SHORT_WORK_BYTES_MAX
        };
        let garbage_bytes = self.state.keyspace.garbage_bytes();
        if garbage_bytes > self.state.memory.reserve()
            && (!self.state.fits_beside_garbage(garbage_bytes) || is_large())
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

    /// The entry of a live key. The lookup counts as an access.
    pub fn get(&self, key: &[u8]) -> Option<&Entry> {
        let entry = self.db().get(key, self.now)?;
        if let Some(accesses) = self.accesses {
            accesses.record(self.state, self.db, key, entry);
        }
        Some(entry)
    }

    /// Returns a live key's entry for modification, and marks the key as changed.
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

    /// As [`Write::get_mut`], for a change at this place of a collection. A script is charged for what it copies there.
    pub(crate) fn get_mut_at<'a>(&'a mut self, key: &'a [u8], place: Place<'_>) -> Option<EntryMut<'a>> {
        self.get_mut_within(key, Scope::At(place))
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
        typed(self.get(key), Value::as_string)
    }

    /// Stores a value, replacing any existing one.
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

    /// Stores a string and keeps the expiry of a live key.
    pub fn put_string(&mut self, key: &[u8], string: StringValue) {
        if let Some(mut entry) = self.get_mut(key) {
            *entry.value_mut() = Value::String(string);
            return;
        }
        self.set(key, Value::String(string), None);
    }

    /// Edits a string in place, starting from an empty one if the key does not exist. `edit` may extend the string, but
    /// may overwrite or remove only the bytes in `ranges`.
    ///
    /// # Panics
    /// If the key holds another type.
    pub fn edit_string<T>(
        &mut self,
        key: &[u8],
        ranges: &[Range<usize>],
        edit: impl FnOnce(&mut StringValue) -> T,
    ) -> T {
        let gate = self.state.keyspace.copy_gate();
        let scope = self.string_scope(ranges);
        if let Some(mut entry) = self.get_mut_within(key, scope) {
            let string = entry.value_mut().as_string_mut().expect("the caller has checked the type");
            string.before_edit(gate.as_deref());
            return edit(string);
        }
        let mut string = StringValue::new(b"");
        let result = edit(&mut string);
        self.set(key, Value::String(string), None);
        result
    }

    /// Converts a string to the `raw` encoding, as a write that changes no byte does in Redis. The key's version stays.
    pub(crate) fn mark_raw(&mut self, key: &[u8]) {
        let Some(version) = self.get(key).map(Entry::version) else { return };
        let (now, scope) = (self.now, self.string_scope(&[]));
        let Some(mut entry) = self.db_mut().get_mut_within(key, scope, now, version) else { return };
        if let Some(string) = entry.value_mut().as_string_mut() {
            string.mark_raw();
        }
    }

    /// The scope of an edit of these bytes. What a script's journal saves for it counts towards the script's limits.
    fn string_scope<'r>(&self, ranges: &'r [Range<usize>]) -> Scope<'r, 'r> {
        if self.state.feature_level >= State::MEMORY_BUDGET {
            Scope::Bytes(ranges)
        } else {
            Scope::RawBytes(ranges)
        }
    }

    /// Removes a live key.
    pub fn remove(&mut self, key: &[u8]) -> Option<Entry> {
        self.expire_if_needed(key);
        let (now, version) = (self.now, self.version);
        self.db_mut().remove(key, now, version)
    }

    /// Deletes a key whose last element was removed, and emits `del`.
    pub(crate) fn remove_emptied(&mut self, key: &[u8]) {
        self.remove(key);
        self.notify(EventClass::Generic, "del", key);
    }

    /// Sets or clears the expiry of a live key. Returns `false` if the key does not exist.
    pub fn set_expiry(&mut self, key: &[u8], expires: Option<Millis>) -> bool {
        let (now, version) = (self.now, self.version);
        self.db_mut().set_expiry(key, expires, now, version)
    }

    /// Emits a keyspace notification in the current database.
    #[inline]
    pub fn notify(&mut self, class: EventClass, name: &'static str, key: &[u8]) {
        self.events.notify(class, name, self.db, key);
    }

    /// Deletes an expired key and emits its notification before a command modifies it.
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

    /// Emits the notifications for an expired key, or for a hash whose fields have all expired.
    fn notify_expired(&mut self, key: &[u8], expires: Option<Millis>) {
        if expires.is_some_and(|at| at <= self.now) {
            self.notify(EventClass::Expired, "expired", key);
        } else {
            self.notify(EventClass::Hash, "hexpired", key);
            self.notify(EventClass::Generic, "del", key);
        }
    }
}

/// Returns the value of an entry if `as_type` accepts it, and otherwise `WRONGTYPE`.
#[inline]
pub(crate) fn typed<T>(
    entry: Option<&Entry>,
    as_type: impl FnOnce(&Value) -> Option<&T>,
) -> Result<Option<&T>, Error> {
    entry.map(|entry| as_type(entry.value()).ok_or(Error::WrongType)).transpose()
}
