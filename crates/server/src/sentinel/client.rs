//! The state and commands of one Sentinel client. The `SENTINEL` command itself is in `subcommands`.
//!
//! Invariants: every request gets a reply or closes the connection; a client's memory is bounded by
//! [`SUBSCRIPTIONS_MAX`] and the request limits.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use quorate_commands::{Args, Credential, DEFAULT_USER, Error, User, glob};
use quorate_engine::metrics::SentinelFailure;
use quorate_engine::session::hello::{self, BAD_NAME, NO_PASSWORD_SET, WRONG_PASSWORD};
use quorate_engine::session::{Identity, ServerContext, Tunables};
use quorate_resp::{Protocol, Reply};

use super::events::Event;
use super::subcommands::{self, SideEffect};
use super::{ClientInfo, Shared, info};

/// Channels and patterns that one client may subscribe to.
const SUBSCRIPTIONS_MAX: usize = 128;

/// Longest name of a client, in bytes.
const NAME_BYTES_MAX: usize = 256;

/// How many requests of a client may fail before it finds the master.
const EARLY_FAILURES_MAX: u32 = 5;

/// Each command's name, and its minimum and maximum arity (including the name).
const COMMANDS: [(&str, usize, usize); 17] = [
    ("acl", 2, 3),
    ("auth", 2, 3),
    ("client", 2, 64),
    ("command", 1, 64),
    ("hello", 1, 16),
    ("info", 1, 64),
    ("ping", 1, 2),
    ("psubscribe", 2, usize::MAX),
    ("publish", 3, 3),
    ("punsubscribe", 1, usize::MAX),
    ("quit", 1, usize::MAX),
    ("reset", 1, 1),
    ("role", 1, 1),
    ("sentinel", 2, usize::MAX),
    ("shutdown", 1, 4),
    ("subscribe", 2, usize::MAX),
    ("unsubscribe", 1, usize::MAX),
];

/// The commands that close the connection while the node can name no master, as the lookups do. Lettuce tries the next
/// Sentinel only if its handshake fails, and a subscriber would miss the other nodes' `+switch-master`.
const NEEDS_MASTER: [&str; 3] = ["hello", "psubscribe", "subscribe"];

/// The connection's next action after a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Continue,
    Close,
    /// Transfer leadership.
    Failover,
}

/// One client.
pub(super) struct Client {
    shared: Arc<Shared>,
    peer: Arc<ClientInfo>,
    protocol: Protocol,
    /// The error for logins while the node's users may be stale.
    pub(super) login_error: Option<&'static str>,
    /// Whether the node's users have caught up since the current request arrived.
    pub(super) has_current_users: bool,
    login: Option<Identity>,
    /// Its latest failure, until it is counted.
    failure: Option<SentinelFailure>,
    /// The number of its failed logins and lookups.
    failures: u32,
    /// Whether a lookup has succeeded, which shows that its failures are harmless.
    has_found_master: bool,
    channels: BTreeSet<Bytes>,
    patterns: BTreeSet<Bytes>,
}

impl Client {
    pub(super) fn new(shared: Arc<Shared>, peer: Arc<ClientInfo>) -> Client {
        Client {
            shared,
            peer,
            protocol: Protocol::Resp2,
            login_error: None,
            has_current_users: false,
            login: None,
            failure: None,
            failures: 0,
            has_found_master: false,
            channels: BTreeSet::new(),
            patterns: BTreeSet::new(),
        }
    }

    pub(super) fn is_subscribed(&self) -> bool {
        !self.channels.is_empty() || !self.patterns.is_empty()
    }

    /// Returns whether the client must authenticate first.
    pub(super) fn must_authenticate(&self, tunables: &Tunables) -> bool {
        self.shared.requires_password && !tunables.default_is_open && self.user(tunables).is_none()
    }

    /// Returns whether a request is a login or a failover, or would be rejected for want of a login.
    pub(super) fn needs_current_users(&self, args: Args<'_>, tunables: &Tunables) -> bool {
        args.is(0, "auth")
            || args.is(0, "hello") && (2..args.len()).any(|at| args.is(at, "auth"))
            || args.is(0, "sentinel") && args.is(1, "failover")
            || self.must_authenticate(tunables)
    }

    /// Returns whether its login was accepted by users that may have been outdated.
    pub(super) fn has_pending_login(&self) -> bool {
        self.login.as_ref().is_some_and(|login| login.credential != Credential::Confirmed)
    }

    /// Decides a pending login, by users that have caught up since.
    pub(super) fn confirm_login(&mut self, tunables: &Tunables) {
        let valid = self.login.take().filter(|login| login.user_in(&tunables.users).is_ok());
        self.login = valid.map(|login| Identity { credential: Credential::Confirmed, ..login });
    }

    /// Returns the authenticated user, if its login is still valid and it is enabled.
    fn user<'t>(&self, tunables: &'t Tunables) -> Option<&'t User> {
        let user = self.login.as_ref()?.user_in(&tunables.users).ok()?;
        Some(&**user).filter(|user| user.is_enabled())
    }

    /// Executes a request and writes its reply.
    pub(super) fn execute(&mut self, args: Args<'_>, tunables: &Tunables, reply: &mut Reply) -> Action {
        reply.set_protocol(self.protocol);
        let start = reply.len();
        match self.run(args, tunables, reply) {
            Ok(after) => after,
            Err(error) => {
                reply.truncate(start);
                reply.error(&error.to_string());
                Action::Continue
            }
        }
    }

    fn note_failure(&mut self, failure: SentinelFailure) {
        self.failure = Some(failure);
        self.failures = self.failures.saturating_add(1);
    }

    /// Returns whether its failures count at once. The first ones count at disconnection, as a lookup may follow.
    pub(super) fn keeps_failing(&self) -> bool {
        self.failures > EARLY_FAILURES_MAX
    }

    /// Counts the latest failure for the doctor, unless the client has found the master.
    pub(super) fn count_failure(&mut self, context: &ServerContext) {
        if let Some(failure) = self.failure.take().filter(|_| !self.has_found_master) {
            failure.record(context, self.peer.addr.rsplit_once(':').unwrap_or_default().0);
        }
    }

    /// Writes an event once for each matching subscription.
    pub(super) fn deliver(&self, event: &Event, reply: &mut Reply) {
        reply.set_protocol(self.protocol);
        if self.channels.contains(event.channel.as_bytes()) {
            reply.push(3);
            reply.bulk(b"message");
            reply.bulk(event.channel.as_bytes());
            reply.bulk(event.text.as_bytes());
        }
        for pattern in self.patterns.iter().filter(|p| glob::matches(p, event.channel.as_bytes())) {
            reply.push(4);
            reply.bulk(b"pmessage");
            reply.bulk(pattern);
            reply.bulk(event.channel.as_bytes());
            reply.bulk(event.text.as_bytes());
        }
    }

    fn run(&mut self, args: Args<'_>, tunables: &Tunables, reply: &mut Reply) -> Result<Action, Error> {
        let name = args.at(0).to_ascii_lowercase();
        let known = COMMANDS.iter().find(|(command, ..)| command.as_bytes() == name);
        let Some((name, least, most)) = known else {
            let name = String::from_utf8_lossy(args.at(0)).chars().take(128).collect();
            let rest = args.from(1).iter().take(8).map(|arg| format!("'{}' ", String::from_utf8_lossy(arg)));
            return Err(Error::UnknownCommand {
                name,
                args: rest.collect::<String>().chars().take(128).collect(),
            });
        };
        self.peer.record_command(name);
        if !(*least..=*most).contains(&args.len()) {
            return Err(Error::WrongArity((*name).into()));
        }
        let is_allowed_before_auth = ["auth", "hello", "quit", "reset"].contains(name);
        if self.shared.requires_password && !is_allowed_before_auth && self.user(tunables).is_none() {
            if self.login_error.is_some() && name.ends_with("subscribe") {
                // Libraries subscribe once per connection, so an error would leave them without events for good.
                return Ok(Action::Close);
            }
            self.check_users_current()?;
        }
        if self.must_authenticate(tunables) && !is_allowed_before_auth {
            if *name == "sentinel" {
                self.note_failure(SentinelFailure::Login);
            }
            return Err(Error::text("NOAUTH Authentication required."));
        }
        let allowed_when_subscribed =
            ["ping", "psubscribe", "punsubscribe", "quit", "reset", "subscribe", "unsubscribe"];
        if self.protocol == Protocol::Resp2 && self.is_subscribed() && !allowed_when_subscribed.contains(name)
        {
            return Err(Error::text(format!(
                "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed \
                 in this context"
            )));
        }
        if NEEDS_MASTER.contains(name) && self.shared.view().available_master().is_none() {
            return Ok(Action::Close);
        }
        self.dispatch(name, args, tunables, reply)
    }

    fn dispatch(
        &mut self,
        name: &str,
        args: Args<'_>,
        tunables: &Tunables,
        reply: &mut Reply,
    ) -> Result<Action, Error> {
        match name {
            "ping" => self.ping(args, reply),
            "sentinel" => return self.sentinel(args, tunables, reply),
            "subscribe" | "psubscribe" => self.subscribe(name, args.from(1), reply)?,
            "unsubscribe" | "punsubscribe" => self.unsubscribe(name, args.from(1), reply),
            "auth" => {
                let (user, password) = match args.len() {
                    2 if !tunables.has_password && self.login_error.is_none() => {
                        self.note_failure(SentinelFailure::Login);
                        return Err(Error::text(NO_PASSWORD_SET));
                    }
                    2 => (DEFAULT_USER, args.at(1)),
                    _ => (args.at(1), args.at(2)),
                };
                self.authenticate(user, password, tunables)?;
                reply.ok();
            }
            "hello" => self.hello(args, tunables, reply)?,
            "client" => self.client(args, reply)?,
            "command" => command(args, reply)?,
            "info" => reply.verbatim("txt", info::text(&self.shared, args.from(1)).as_bytes()),
            "role" => {
                reply.array(2);
                reply.bulk(b"sentinel");
                reply.array(self.shared.names().len());
                self.shared.names().iter().for_each(|name| reply.bulk(name.as_bytes()));
            }
            "acl" if args.is(1, "whoami") => {
                reply.bulk(self.login.as_ref().map_or(DEFAULT_USER, |login| login.user.name()))
            }
            "acl" => {
                return Err(Error::text("ERR ACL is not available on the Sentinel port; use the Redis port"));
            }
            "publish" if args.at(1) == b"__sentinel__:hello" => reply.integer(1),
            "publish" => {
                return Err(Error::text("ERR Only HELLO messages are accepted by Sentinel instances."));
            }
            "shutdown" => {
                return Err(Error::text(
                    "ERR SHUTDOWN is not available on the Sentinel port; stop the node instead",
                ));
            }
            "reset" => self.reset(reply),
            // QUIT
            _ => {
                reply.ok();
                return Ok(Action::Close);
            }
        }
        Ok(Action::Continue)
    }

    fn sentinel(&mut self, args: Args<'_>, tunables: &Tunables, reply: &mut Reply) -> Result<Action, Error> {
        // As in Sentinel, lookups are open to everyone, but a failover is not.
        if args.is(1, "failover") {
            self.check_users_current()?;
            let default = tunables.users.default_user();
            let open = tunables.default_is_open.then_some(&**default);
            let user = self.user(tunables).or(open);
            let user = user.ok_or_else(|| Error::text("NOAUTH Authentication required."))?;
            // Require the permission for `FAILOVER` on the Redis port.
            let command = quorate_commands::lookup(b"failover").expect("the command is in the command table");
            let request = Args::new(&[b"failover"]);
            user.check(command, request).map_err(|denied| {
                Error::text(format!("NOPERM {}", denied.message(user, command, request, false)))
            })?;
        }
        match subcommands::looked_up_name(args).map(|name| self.shared.find_master_name(name).is_some()) {
            Some(true) => self.has_found_master = true,
            Some(false) => self.note_failure(SentinelFailure::UnknownMaster),
            None => self.has_found_master |= args.is(1, "masters"),
        }
        Ok(match subcommands::execute(&self.shared, args, reply)? {
            SideEffect::None => Action::Continue,
            SideEffect::Close => Action::Close,
            SideEffect::Failover => {
                let user = self.user(tunables).map_or(DEFAULT_USER, |user| user.name().as_ref());
                tracing::info!(
                    target: "audit",
                    port = "sentinel",
                    client = self.peer.addr.as_str(),
                    auth = "redis-user",
                    user = String::from_utf8_lossy(user).as_ref(),
                    action = "SENTINEL FAILOVER",
                    result = "ok",
                    "administrative action"
                );
                Action::Failover
            }
        })
    }

    fn ping(&self, args: Args<'_>, reply: &mut Reply) {
        if self.protocol == Protocol::Resp2 && self.is_subscribed() {
            reply.array(2);
            reply.bulk(b"pong");
            reply.bulk(args.get(1).unwrap_or_default());
        } else {
            match args.get(1) {
                Some(message) => reply.bulk(message),
                None => reply.simple("PONG"),
            }
        }
    }

    fn subscribe(&mut self, name: &str, names: &[&[u8]], reply: &mut Reply) -> Result<(), Error> {
        if self.channels.len() + self.patterns.len() + names.len() > SUBSCRIPTIONS_MAX {
            return Err(Error::text(format!(
                "ERR too many subscriptions on this connection (the limit is {SUBSCRIPTIONS_MAX})"
            )));
        }
        for channel in names {
            let set = if name == "subscribe" { &mut self.channels } else { &mut self.patterns };
            set.insert(Bytes::copy_from_slice(channel));
            self.confirm(name, Some(channel), reply);
        }
        Ok(())
    }

    fn unsubscribe(&mut self, name: &str, names: &[&[u8]], reply: &mut Reply) {
        let set = if name == "unsubscribe" { &mut self.channels } else { &mut self.patterns };
        let gone: Vec<Bytes> = match names {
            [] => set.iter().cloned().collect(),
            names => names.iter().map(|name| Bytes::copy_from_slice(name)).collect(),
        };
        if gone.is_empty() {
            return self.confirm(name, None, reply);
        }
        for channel in gone {
            let set = if name == "unsubscribe" { &mut self.channels } else { &mut self.patterns };
            set.remove(&channel);
            self.confirm(name, Some(&channel), reply);
        }
    }

    fn confirm(&self, name: &str, channel: Option<&[u8]>, reply: &mut Reply) {
        reply.push(3);
        reply.bulk(name.as_bytes());
        reply.bulk_or_null(channel);
        reply.count(self.channels.len() + self.patterns.len());
    }

    /// Fails while the node's users may be stale.
    fn check_users_current(&self) -> Result<(), Error> {
        self.login_error.map_or(Ok(()), |text| Err(Error::text(text)))
    }

    fn authenticate(&mut self, user: &[u8], password: &[u8], tunables: &Tunables) -> Result<(), Error> {
        self.check_users_current()?;
        let Some(login) = Identity::authenticate(&tunables.users, user, password, self.has_current_users)
        else {
            self.note_failure(SentinelFailure::Login);
            return Err(Error::text(WRONG_PASSWORD));
        };
        self.login = Some(login);
        Ok(())
    }

    fn hello(&mut self, args: Args<'_>, tunables: &Tunables, reply: &mut Reply) -> Result<(), Error> {
        let protocol = hello::protocol(args)?.unwrap_or(self.protocol);
        let mut at = 2;
        while at < args.len() {
            if args.is(at, "auth") && at + 2 < args.len() {
                self.authenticate(args.at(at + 1), args.at(at + 2), tunables)?;
                at += 3;
            } else if args.is(at, "setname") && at + 1 < args.len() {
                let name = valid_name(args.at(at + 1))?;
                self.peer.set_names(|names| names.name = name);
                at += 2;
            } else {
                let option = String::from_utf8_lossy(args.at(at)).into_owned();
                return Err(Error::text(format!("ERR Syntax error in HELLO option '{option}'")));
            }
        }
        if self.must_authenticate(tunables) {
            return Err(Error::text(hello::NOT_AUTHENTICATED));
        }
        self.set_protocol(protocol);
        reply.set_protocol(protocol);
        let version = quorate_commands::REDIS_VERSION;
        hello::write_reply(reply, version, self.peer.reply_id(), &[("mode", "sentinel")]);
        Ok(())
    }

    fn set_protocol(&mut self, protocol: Protocol) {
        self.protocol = protocol;
        self.peer.resp.store(if protocol == Protocol::Resp3 { 3 } else { 2 }, Relaxed);
    }

    fn reset(&mut self, reply: &mut Reply) {
        self.channels.clear();
        self.patterns.clear();
        self.login = None;
        self.set_protocol(Protocol::Resp2);
        self.peer.set_names(|names| names.name.clear());
        reply.set_protocol(Protocol::Resp2);
        reply.simple("RESET");
    }

    fn client(&mut self, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
        let sub = args.at(1).to_ascii_lowercase();
        match (sub.as_slice(), args.len()) {
            (b"id", 2) => reply.integer(self.peer.reply_id()),
            (b"getname", 2) => {
                let name = self.peer.name();
                reply.bulk_or_null(Some(name.as_bytes()).filter(|name| !name.is_empty()));
            }
            (b"setname", 3) => {
                let name = valid_name(args.at(2))?;
                self.peer.set_names(|names| names.name = name);
                reply.ok();
            }
            (b"setinfo", 4) => {
                let value = valid_name(args.at(3)).map_err(|_| {
                    let option = String::from_utf8_lossy(args.at(2)).to_lowercase();
                    Error::text(format!(
                        "ERR {option} cannot contain spaces, newlines or special characters."
                    ))
                })?;
                if args.is(2, "lib-name") {
                    self.peer.set_names(|names| names.lib_name = value);
                } else if args.is(2, "lib-ver") {
                    self.peer.set_names(|names| names.lib_ver = value);
                } else {
                    let option = String::from_utf8_lossy(args.at(2)).into_owned();
                    return Err(Error::text(format!("ERR Unrecognized option '{option}'")));
                }
                reply.ok();
            }
            (b"info", 2) => {
                reply.verbatim("txt", format!("{}\n", self.peer.line()).as_bytes());
            }
            (b"list", _) => {
                let lines = self.shared.clients().into_iter().map(|peer| format!("{}\n", peer.line()));
                reply.verbatim("txt", lines.collect::<String>().as_bytes());
            }
            (b"no-evict" | b"no-touch", 3) => reply.ok(),
            _ => {
                let sub = String::from_utf8_lossy(args.at(1)).into_owned();
                return Err(Error::UnknownSubcommand { sub, container: "CLIENT".into() });
            }
        }
        Ok(())
    }
}

fn valid_name(name: &[u8]) -> Result<String, Error> {
    let fits = name.len() <= NAME_BYTES_MAX && name.iter().all(u8::is_ascii_graphic);
    if fits { Ok(String::from_utf8_lossy(name).into_owned()) } else { Err(Error::text(BAD_NAME)) }
}

/// `COMMAND`, for the commands of this port.
fn command(args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    if args.is(1, "count") && args.len() == 2 {
        reply.count(COMMANDS.len());
    } else if args.is(1, "list") && args.len() == 2 {
        reply.array(COMMANDS.len());
        COMMANDS.iter().for_each(|(name, ..)| reply.bulk(name.as_bytes()));
    } else if args.is(1, "docs") {
        reply.map(0);
    } else if args.len() == 1 || args.is(1, "info") {
        let requested = args.from(2);
        let wanted = |name: &str| {
            requested.is_empty() || requested.iter().any(|arg| arg.eq_ignore_ascii_case(name.as_bytes()))
        };
        let found: Vec<_> = COMMANDS.iter().filter(|(name, ..)| wanted(name)).collect();
        reply.array(found.len());
        for (name, least, most) in found {
            let arity = i64::try_from(*least).unwrap_or(1);
            reply.array(7);
            reply.bulk(name.as_bytes());
            reply.integer(if least == most { arity } else { -arity });
            reply.set(1);
            reply.simple("sentinel");
            for _ in 0..3 {
                reply.integer(0);
            }
            reply.set(1);
            reply.simple("@connection");
        }
    } else {
        let sub = String::from_utf8_lossy(args.at(1)).into_owned();
        return Err(Error::UnknownSubcommand { sub, container: "COMMAND".into() });
    }
    Ok(())
}
