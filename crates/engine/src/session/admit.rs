//! The checks before a request runs, as in Redis' `processCommand`: name, arity, authentication, permissions,
//! transaction state and memory limit.
//!
//! A request that is rejected inside a transaction makes `EXEC` abort.

use quorate_commands::{Args, Command, Error, Flag, InMulti, Route};

use super::Session;
use super::backend::{Admission, Backend};
use super::catch_up::Patience;
use super::unavailable::{Rejection, runs_while_loading};
use crate::clients::outage::Outage;

const NOT_IN_MULTI: &str = "ERR Command not allowed inside a transaction";

impl<B: Backend> Session<B> {
    /// Resolves a request's command and checks that it may run now.
    pub(super) fn admit(&self, args: Args<'_>) -> Result<&'static Command, Rejection> {
        let unauthenticated = self.must_authenticate();
        let command = match quorate_commands::resolve(args) {
            Ok(command) => command,
            Err(Error::UnknownCommand { .. }) if args.is_http() => return Err(Rejection::Close),
            Err(Error::Unsupported(_)) if unauthenticated => return Err(no_auth().into()),
            Err(error) => return Err(error.into()),
        };
        let unavailable = |text: &str| Rejection::Unavailable(command, text.into());
        if let Some(text) = self.startup_rejection()
            && !self.runs_during_startup(command, args)
        {
            return Err(unavailable(text));
        }
        if unauthenticated && !command.flags.has(Flag::NoAuth) && !self.login.awaits_startup() {
            self.has_tried_to_catch_up()?;
            return Err(no_auth().into());
        }
        let fits = || match command.route_of(args.as_slice().iter().copied()) {
            Route::Session(kind) => kind.is_allowed_in_multi(),
            _ => true,
        };
        if self.multi.is_open() && (command.flags.has(Flag::NoMulti) || !fits()) {
            return Err(Error::text(NOT_IN_MULTI).into());
        }
        if self.login.is_restricted()
            && let Err(denied) = self.login.user().check(command, args)
        {
            self.may_deny(command, args)?;
            return Err(self.deny(denied, command, args).into());
        }
        if self.needs_current_users(command, args) {
            return Err(Rejection::Outdated(Patience::Brief));
        }
        self.check_subscribed_mode(command)?;
        let admission = self.backend.admission();
        if self.is_sent_away(Outage::Enforced)
            && !admission.is_unsettled()
            && let Some(text) = self.outage_rejection(command, args)
        {
            return Err(Rejection::Unavailable(command, text));
        }
        match admission {
            // A client that is already admitted or trusted waits for a leader, as during any election.
            Admission::Open | Admission::Draining | Admission::NoLeader => Ok(command),
            Admission::Loading | Admission::Removed if runs_while_loading(command, &self.multi) => {
                Ok(command)
            }
            Admission::Loading | Admission::Removed => {
                Err(unavailable(admission.refusal().unwrap_or_default()))
            }
            Admission::OutOfMemory if self.needs_memory(command) => Err(Error::OutOfMemory.into()),
            Admission::OutOfMemory => Ok(command),
        }
    }

    /// Replies to a request with an error, without running it.
    pub(super) fn reject(&mut self, args: Args<'_>, error: &Error, silent: bool) {
        let mut text = error.to_string();
        self.record_rejection(args, &text);
        let (stats, mut known) = (&self.backend.context().stats, None);
        if let Some(container) = quorate_commands::lookup(&args[0]) {
            let sub = args.get(1).and_then(|name| container.subcommand(name));
            stats.rejected(sub.unwrap_or(container));
            let has_unknown_subcommand = args.len() > 1 && !container.subcommands.is_empty();
            known = sub.or((!has_unknown_subcommand).then_some(container));
            if is_exec(container) {
                let reason = text.strip_prefix("ERR ").unwrap_or(&text);
                text = format!("EXECABORT Transaction discarded because of: {reason}");
                self.multi.clear(&self.client);
            } else if container.name == "multi" && self.login.is_direct_caller() {
                // It sends a transaction as a whole, and its commands must not run one by one.
                self.multi.begin_aborted(&self.client);
            }
        } else if !self.must_authenticate() {
            self.backend.context().unknown_commands.record(&args[0]);
        }
        self.meter.publish(known.map(|command| stats.index(command)), &self.client);
        self.multi.abort();
        if !self.multi.is_open() {
            self.tracking.end_caching_choice();
        }
        self.backend.context().stats.error(text.as_bytes());
        self.write_reply(silent, |reply| reply.error(&text));
    }

    /// Records a rejected request among the outcomes, unless it is a port scanner's probe in another protocol.
    fn record_rejection(&self, args: Args<'_>, reply: &str) {
        let (outcomes, name) = (&self.backend.context().clients.outcomes, args.at(0));
        match quorate_commands::lookup(name) {
            Some(_) if args.at(args.len() - 1).starts_with(b"HTTP/") => {}
            Some(container) => {
                let sub = args.get(1).and_then(|name| container.subcommand(name));
                outcomes.record_error(&self.client, sub.unwrap_or(container), reply.as_bytes());
            }
            None if is_module_command(name) => outcomes.record_request(&self.client, "unknown commands"),
            None => {}
        }
    }

    /// Whether a command is refused while the memory limit is reached. Since Redis 7.4, `maxmemory` allows transactions that
    /// add no data.
    fn needs_memory(&self, command: &Command) -> bool {
        match command.in_multi {
            InMulti::Executes => self.multi.has(|queued| queued.flags.has(Flag::DenyOom)),
            InMulti::Discards => false,
            InMulti::Queued | InMulti::Runs => command.flags.has(Flag::DenyOom),
        }
    }
}

pub(super) fn is_exec(command: &Command) -> bool {
    command.in_multi == InMulti::Executes
}

/// Returns whether a name has the form of `JSON.GET`.
fn is_module_command(name: &[u8]) -> bool {
    name.contains(&b'.') && name.iter().all(|byte| byte.is_ascii_alphabetic() || *byte == b'.')
}

fn no_auth() -> Error {
    Error::text("NOAUTH Authentication required.")
}
