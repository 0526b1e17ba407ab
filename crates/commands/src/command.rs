//! The types of the command table: [`Command`], its flags, ACL categories and key specifications.
//!
//! The rows are constants in `table`. [`Flag`] and [`Category`] are declared in the order in which Redis lists them.

mod argument;
mod cost;
mod redaction;
mod session;

use quorate_resp::Reply;

pub use self::argument::{Argument, ArgumentKind};
pub use self::cost::{Cost, Growth, IsShortFn, Work};
pub use self::redaction::Redaction;
pub use self::session::{BlockMode, ImmediateCommand, InMulti, InScriptFn};
use crate::{Args, Error, KeyPosition, KeyPositions, Read, SubscriptionKind, Write};

/// Runs a command that only reads.
pub type ReadFn = fn(&Read<'_>, Args<'_>, &mut Reply) -> Result<(), Error>;
/// Runs a command that may change the state. Called at apply, identically on every node.
pub type WriteFn = fn(&mut Write<'_>, Args<'_>, &mut Reply) -> Result<(), Error>;

/// Writes the reply to a write and returns true, if it would change nothing: see [`crate::try_no_op`].
pub type NoOpFn = fn(&Read<'_>, &Command, Args<'_>, &mut Reply) -> bool;

/// One row of the command table: all metadata of a command, and its implementation.
#[derive(Debug, Clone, Copy)]
pub struct Command {
    /// The lower-case name. For a subcommand, without the container's name.
    pub name: &'static str,
    /// The container's name, for a subcommand.
    pub parent: Option<&'static str>,
    /// The number of arguments including the name. A negative value is a minimum.
    pub arity: i32,
    /// Redis' command flags.
    pub flags: Flags,
    /// ACL categories beyond those that follow from the flags; see [`Command::acl_categories`].
    pub categories: Categories,
    /// Where the keys are among the arguments.
    pub keys: &'static [KeySpec],
    /// Finds an additional key that the key specifications cannot describe.
    pub own_key: Option<fn(Args<'_>) -> Option<KeyPosition>>,
    /// Finds all keys, for commands whose key specifications are incomplete.
    pub own_search: Option<fn(Args<'_>) -> KeyPositions>,
    /// The keys that the command's own parser finds among its options, where a repeated option or a value that looks
    /// like a keyword misleads the key specifications. ACL checks cover both.
    pub parsed_keys: Option<fn(Args<'_>) -> KeyPositions>,
    /// Computes the key flags of a request, for commands whose flags depend on their arguments.
    pub narrow_key_flags: Option<fn(Args<'_>) -> KeyFlags>,
    /// The arguments to redact in `MONITOR` and `SLOWLOG`.
    pub hidden: Redaction,
    /// Its arguments are ACL rules, whose passwords are hashed before they enter the log.
    pub has_acl_rules: bool,
    /// The command needs the calling user, because its arguments do not determine what it accesses.
    pub asks_user: bool,
    /// It runs a script or a function, whose own commands decide what it does.
    pub runs_script: bool,
    /// The command's behaviour inside `MULTI`.
    pub in_multi: InMulti,
    /// Whether the command can block.
    pub waits: BlockMode,
    /// The command concerns only the connection or the binary, and runs before the node has loaded its users.
    pub is_early: bool,
    /// The command is allowed on a RESP2 connection in subscribed mode.
    pub while_subscribed: bool,
    /// The implementation for scripts, if this is a session command that scripts may call.
    pub in_scripts: Option<InScriptFn>,
    /// Hints for clients and proxies.
    pub tips: &'static [&'static str],
    /// The documentation group.
    pub group: Group,
    /// First version of Redis with this command.
    pub since: &'static str,
    /// The Redis version that deprecated the command, and its replacement.
    pub deprecated: Option<(&'static str, &'static str)>,
    /// The command's complexity and its cost in scripts.
    pub cost: Cost,
    /// A one-sentence description.
    pub summary: &'static str,
    /// Arguments as `COMMAND DOCS` describes them.
    pub arguments: &'static [Argument],
    /// Subcommands of a container.
    pub subcommands: &'static [Command],
    /// The reply depends only on the command table, so it needs no read index.
    pub stateless: bool,
    /// The reason why the command will never be supported.
    pub refusal: Option<&'static str>,
    /// The minimum feature level: 0, or a level at which every node knows the command.
    pub level: u32,
    /// Where and how the command runs.
    pub route: Route,
    /// Overrides `route` depending on the arguments.
    pub own_route: Option<fn(Args<'_>) -> Option<Route>>,
    /// Recognises the calls of a write that need not go through the log, and the short calls of a read-only script.
    pub no_op: Option<NoOpFn>,
}

/// Where a command is run.
#[derive(Debug, Clone, Copy)]
pub enum Route {
    /// On the local copy of the state, after a read index.
    Read(ReadFn),
    /// Through the log, at apply.
    Write(WriteFn),
    /// On the node that has the connection, outside apply.
    Session(SessionCommand),
    /// By one of its subcommands.
    Container,
    /// A Redis command that Quorate does not implement.
    Unsupported,
}

/// Commands that need the connection, the node or the cluster; the node implements them. Except for the
/// [immediate](ImmediateCommand) ones, they run after all earlier requests have been answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "each variant is the command of that name; its row documents it")]
pub enum SessionCommand {
    Immediate(ImmediateCommand),
    AclCat,
    AclGenpass,
    AclLog,
    Auth,
    Bgrewriteaof,
    Bgsave,
    ClientInfo,
    ClientKill,
    ClientList,
    ClientPause,
    ClientReadmode,
    ClientTracking,
    ClientUnblock,
    ClientUnpause,
    ConfigResetstat,
    ConfigRewrite,
    /// `CONFIG SET` of a node-local setting; see [`is_node_local`](crate::settings::is_node_local).
    ConfigSet,
    Debug,
    Exec,
    Hello,
    Info,
    Lastsave,
    LatencyDoctor,
    LatencyGraph,
    LatencyHistogram,
    LatencyHistory,
    LatencyLatest,
    LatencyReset,
    MemoryDoctor,
    MemoryMallocStats,
    MemoryPurge,
    MemoryStats,
    Migrate,
    Monitor,
    Psync,
    Quit,
    Replconf,
    Reset,
    Role,
    Save,
    Shutdown,
    SlowlogGet,
    SlowlogLen,
    SlowlogReset,
    Subscribe(SubscriptionKind),
    Sync,
    Time,
    Unsubscribe(SubscriptionKind),
    Wait,
    Waitaof,
    Watch,
}

impl Route {
    /// Returns the route of an immediate session command.
    pub const fn immediate(kind: ImmediateCommand) -> Route {
        Route::Session(SessionCommand::Immediate(kind))
    }
}

impl SessionCommand {
    /// Whether the command may run in a transaction, which excludes effects that can be neither ordered nor undone.
    pub const fn is_allowed_in_multi(self) -> bool {
        !matches!(self, SessionCommand::ConfigSet | SessionCommand::Migrate)
    }
}

impl Command {
    /// Returns the route for these arguments.
    #[inline]
    pub fn route_of<'a>(&self, args: impl Iterator<Item = &'a [u8]>) -> Route {
        let Some(own_route) = self.own_route else { return self.route };
        own_route(Args::new(&args.collect::<Vec<_>>())).unwrap_or(self.route)
    }

    /// Whether the arguments bound the running time: see [`Cost::is_bounded`].
    pub fn is_bounded(&self) -> bool {
        self.cost.is_bounded
    }

    /// The defaults of a row, to be overridden field by field.
    pub const ROW: Command = Command {
        name: "",
        parent: None,
        arity: -1,
        flags: Flags::NONE,
        categories: Categories::NONE,
        keys: &[],
        own_key: None,
        own_search: None,
        parsed_keys: None,
        narrow_key_flags: None,
        hidden: Redaction::None,
        has_acl_rules: false,
        asks_user: false,
        runs_script: false,
        in_multi: InMulti::Queued,
        waits: BlockMode::Never,
        is_early: false,
        while_subscribed: false,
        in_scripts: None,
        tips: &[],
        group: Group::Generic,
        since: "1.0.0",
        deprecated: None,
        cost: Cost::of(Growth::Constant),
        summary: "",
        arguments: &[],
        subcommands: &[],
        stateless: false,
        refusal: None,
        level: 0,
        route: Route::Unsupported,
        own_route: None,
        no_op: None,
    };

    /// Name as in errors and ACLs: `get`, `config|get`.
    pub fn full_name(&self) -> String {
        match self.parent {
            Some(parent) => format!("{parent}|{}", self.name),
            None => self.name.to_owned(),
        }
    }

    /// True if a request of `len` arguments (name included) fits the arity.
    pub fn arity_fits(&self, len: usize) -> bool {
        let needed = self.arity.unsigned_abs() as usize;
        if self.arity >= 0 { len == needed } else { len >= needed }
    }

    /// True if the command goes through the log.
    pub fn is_write(&self) -> bool {
        matches!(self.route, Route::Write(_))
    }

    /// Whether `CLIENT PAUSE WRITE` holds the command back and read-only scripts may not call it. As in Redis, changes
    /// to settings, users and the script cache do not count, although they go through the log.
    #[inline]
    pub fn may_write(&self) -> bool {
        self.flags.has(Flag::Write) || self.flags.has(Flag::MayReplicate)
    }

    /// Whether the command changes settings or users, which sessions cache.
    #[inline]
    pub fn changes_settings(&self) -> bool {
        self.is_write() && self.flags.has(Flag::Admin)
    }

    /// True if Quorate runs the command.
    pub fn is_supported(&self) -> bool {
        match self.route {
            Route::Unsupported => false,
            Route::Container => self.subcommands.iter().any(Command::is_supported),
            _ => true,
        }
    }

    /// Looks up a subcommand, ignoring case.
    pub fn subcommand(&self, name: &[u8]) -> Option<&'static Command> {
        self.subcommands.iter().find(|sub| sub.name.as_bytes().eq_ignore_ascii_case(name))
    }

    /// All ACL categories: those of the row and those that follow from its flags, as in Redis.
    pub fn acl_categories(&self) -> Categories {
        let flags = self.flags;
        let mut all = self.categories;
        let scripting = self.categories.has(Category::Scripting);
        for (implied, category) in [
            (flags.has(Flag::Write), Category::Write),
            (flags.has(Flag::Readonly) && !scripting, Category::Read),
            (flags.has(Flag::Admin), Category::Admin),
            (flags.has(Flag::Admin), Category::Dangerous),
            (flags.has(Flag::Pubsub), Category::Pubsub),
            (flags.has(Flag::Fast), Category::Fast),
            (flags.has(Flag::Blocking), Category::Blocking),
            (!flags.has(Flag::Fast), Category::Slow),
        ] {
            if implied {
                all = all.with(category);
            }
        }
        all
    }
}

/// Defines an enum and a bit set of its variants that can be built in `const` context.
macro_rules! bit_set {
    ($(#[$set_doc:meta])* $set:ident of $(#[$doc:meta])* $item:ident { $($variant:ident = $name:literal),+ $(,)? }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        #[expect(missing_docs, reason = "each variant is Redis' term of that name")]
        pub enum $item { $($variant),+ }

        impl $item {
            /// All, in the order in which Redis lists them.
            pub const ALL: &'static [$item] = &[$($item::$variant),+];

            /// Redis' name.
            pub const fn name(self) -> &'static str {
                match self { $($item::$variant => $name),+ }
            }
        }

        $(#[$set_doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
        pub struct $set(u32);

        impl $set {
            /// The empty set.
            pub const NONE: $set = $set(0);

            /// The set of `items`.
            pub const fn of(items: &[$item]) -> $set {
                let mut set = $set(0);
                let mut i = 0;
                while i < items.len() {
                    set = set.with(items[i]);
                    i += 1;
                }
                set
            }

            /// This set and `item`.
            pub const fn with(self, item: $item) -> $set {
                $set(self.0 | 1 << item as u32)
            }

            /// True if `item` is in the set.
            pub const fn has(self, item: $item) -> bool {
                self.0 & (1 << item as u32) != 0
            }

            /// The members in Redis' order.
            pub fn iter(self) -> impl Iterator<Item = $item> {
                $item::ALL.iter().copied().filter(move |item| self.has(*item))
            }
        }
    };
}

bit_set! {
    /// A set of command flags.
    Flags of
    /// A command flag of Redis.
    Flag {
        Write = "write",
        Readonly = "readonly",
        DenyOom = "denyoom",
        Admin = "admin",
        Pubsub = "pubsub",
        NoScript = "noscript",
        Blocking = "blocking",
        Loading = "loading",
        Stale = "stale",
        SkipMonitor = "skip_monitor",
        SkipSlowlog = "skip_slowlog",
        Asking = "asking",
        Fast = "fast",
        NoAuth = "no_auth",
        MayReplicate = "may_replicate",
        NoMandatoryKeys = "no_mandatory_keys",
        NoAsyncLoading = "no_async_loading",
        NoMulti = "no_multi",
        AllowBusy = "allow_busy",
        MovableKeys = "movablekeys",
    }
}

bit_set! {
    /// A set of ACL categories.
    Categories of
    /// An ACL category of Redis.
    Category {
        Keyspace = "keyspace",
        Read = "read",
        Write = "write",
        Set = "set",
        SortedSet = "sortedset",
        List = "list",
        Hash = "hash",
        String = "string",
        Bitmap = "bitmap",
        HyperLogLog = "hyperloglog",
        Geo = "geo",
        Stream = "stream",
        Pubsub = "pubsub",
        Admin = "admin",
        Fast = "fast",
        Slow = "slow",
        Blocking = "blocking",
        Dangerous = "dangerous",
        Connection = "connection",
        Transaction = "transaction",
        Scripting = "scripting",
    }
}

bit_set! {
    /// The flags of a key specification.
    KeyFlags of
    /// A flag of a key specification.
    KeyFlag {
        Ro = "RO",
        Rw = "RW",
        Ow = "OW",
        Rm = "RM",
        Access = "access",
        Update = "update",
        Insert = "insert",
        Delete = "delete",
        NotKey = "not_key",
        Incomplete = "incomplete",
        VariableFlags = "variable_flags",
    }
}

/// Documentation group of a command, as `COMMAND DOCS` names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "each variant is Redis' group of that name")]
pub enum Group {
    Generic,
    String,
    List,
    Set,
    SortedSet,
    Hash,
    Pubsub,
    Transactions,
    Connection,
    Server,
    Scripting,
    HyperLogLog,
    Cluster,
    Sentinel,
    Geo,
    Stream,
    Bitmap,
}

impl Group {
    /// Redis' name.
    pub const fn name(self) -> &'static str {
        match self {
            Group::Generic => "generic",
            Group::String => "string",
            Group::List => "list",
            Group::Set => "set",
            Group::SortedSet => "sorted-set",
            Group::Hash => "hash",
            Group::Pubsub => "pubsub",
            Group::Transactions => "transactions",
            Group::Connection => "connection",
            Group::Server => "server",
            Group::Scripting => "scripting",
            Group::HyperLogLog => "hyperloglog",
            Group::Cluster => "cluster",
            Group::Sentinel => "sentinel",
            Group::Geo => "geo",
            Group::Stream => "stream",
            Group::Bitmap => "bitmap",
        }
    }
}

/// A Redis key specification: where the search for keys begins, and which arguments from there are keys.
#[derive(Debug, Clone, Copy)]
pub struct KeySpec {
    /// How the command accesses the keys.
    pub flags: KeyFlags,
    /// Where the search begins.
    pub begin: BeginSearch,
    /// Which arguments from there are keys.
    pub find: FindKeys,
}

/// Where the search for keys begins.
#[derive(Debug, Clone, Copy)]
pub enum BeginSearch {
    /// At this argument (the name is argument 0).
    Index(usize),
    /// After the given word, searched from the given argument on; negative: backwards from the end.
    Keyword(&'static str, i32),
    /// Only the command itself knows.
    Unknown,
}

/// Which arguments are keys, relative to where the search began.
#[derive(Debug, Clone, Copy)]
pub enum FindKeys {
    /// Up to `last` (relative; negative: from the end of the request) in steps.
    Range {
        /// Last key, relative to the first; negative: counted from the end of the request.
        last: i32,
        /// Distance between keys.
        step: usize,
        /// Share of the remaining arguments that are keys, when `last` is -1; 0 and 1: all.
        limit: usize,
    },
    /// An argument holds the number of keys.
    KeyNum {
        /// Where the count is.
        count: usize,
        /// Where the first key is.
        first: usize,
        /// Distance between keys.
        step: usize,
    },
    /// Only the command itself knows.
    Unknown,
}

impl KeySpec {
    /// One key at argument `index`.
    pub const fn at(index: usize, flags: &[KeyFlag]) -> KeySpec {
        KeySpec::range(index, 0, 1, flags)
    }

    /// Keys from argument `first` to the relative position `last` in steps of `step`.
    pub const fn range(first: usize, last: i32, step: usize, flags: &[KeyFlag]) -> KeySpec {
        let find = FindKeys::Range { last, step, limit: 0 };
        KeySpec { flags: KeyFlags::of(flags), begin: BeginSearch::Index(first), find }
    }

    /// A count at argument `index`, followed by that many keys.
    pub const fn counted(index: usize, flags: &[KeyFlag]) -> KeySpec {
        let find = FindKeys::KeyNum { count: 0, first: 1, step: 1 };
        KeySpec { flags: KeyFlags::of(flags), begin: BeginSearch::Index(index), find }
    }

    /// Keys after the word `keyword`, which is searched from argument `from` on.
    pub const fn after(
        keyword: &'static str,
        from: i32,
        last: i32,
        step: usize,
        limit: usize,
        flags: &[KeyFlag],
    ) -> KeySpec {
        let find = FindKeys::Range { last, step, limit };
        KeySpec { flags: KeyFlags::of(flags), begin: BeginSearch::Keyword(keyword, from), find }
    }

    /// Keys that only the command's parser can find.
    pub const fn unknown(flags: &[KeyFlag]) -> KeySpec {
        KeySpec { flags: KeyFlags::of(flags), begin: BeginSearch::Unknown, find: FindKeys::Unknown }
    }
}
