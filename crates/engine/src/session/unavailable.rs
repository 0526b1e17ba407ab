//! What a request gets from a node that cannot serve it: a wait, an error, or the end of its connection.
//!
//! Client libraries know only the failures of Redis. So an error must leave the client in a state that it could have with
//! Redis. Otherwise the node closes the connection, after which every library sets up its state again.
//!
//! | the node | [early](Command::is_early) commands | others that [`sets_up_connection`] | all others |
//! |---|---|---|---|
//! | starts, in its first seconds | wait | wait | wait |
//! | starts, later | run | wait for `hold-max`, then close | error |
//! | starts, and has had no leader for `hold-max` | run | the same, but a login closes at once | error |
//! | lacks a quorum, lags or is busy | run | run, or wait for `hold-max` and close | run, or wait and error |
//! | is [out](super::outage) | run | run or close | run, or error and close; a blocking command only closes |
//!
//! Invariant: an error that `CLIENT REPLY` would suppress closes the connection too. So does one that cannot be written,
//! and a dropped write with further input behind it.

use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use quorate_commands::{Args, Command, Error, Flag, Group, ImmediateCommand, Route, SessionCommand};
use quorate_mutations::Mutation;
use quorate_resp::Request;

use super::admit::is_exec;
use super::backend::{Admission, Backend, StartWait};
use super::catch_up::Patience;
use super::connection::hello_logs_in;
use super::execute::{ArgList, Step};
use super::multi::Multi;
use super::{Flow, PROTECTED, Session};
use crate::clients::outage::Outage;
use crate::metrics::Outcomes;
use crate::requests::group::{Failure, Slot, Style};

/// The errors of a node that cannot serve. The others report a limit, at which Redis too goes on with the next request.
const OUTAGE_CODES: [&str; 3] = ["BUSY ", "CLUSTERDOWN ", "LOADING "];

/// Why a request is not admitted.
pub(super) enum Rejection {
    /// Redis would reject it too.
    Error(Error),
    /// The node cannot serve this command now.
    Unavailable(&'static Command, String),
    /// The users must catch up first.
    Outdated(Patience),
    /// It is not from a Redis client.
    Close,
}

impl From<Error> for Rejection {
    fn from(error: Error) -> Rejection {
        Rejection::Error(error)
    }
}

/// Why a session command has failed.
pub(super) enum Failed {
    /// Redis would reply with this error too.
    Error(Error),
    /// It needs the cluster, which the node could not reach.
    Unavailable(Failure),
}

impl From<Error> for Failed {
    fn from(error: Error) -> Failed {
        Failed::Error(error)
    }
}

impl From<Failure> for Failed {
    fn from(failure: Failure) -> Failed {
        Failed::Unavailable(failure)
    }
}

/// The reply to a request if its group is rejected.
#[derive(Debug)]
pub(super) enum FallbackReply {
    /// Its ready reply.
    Ready(Bytes),
    /// An error, unless the flag says that the client wants no reply.
    Error(&'static Command, bool),
}

/// Returns the reply of each request in case the group is rejected.
pub(super) fn fallback_replies(slots: &[Slot]) -> Vec<FallbackReply> {
    let fallback = |slot: &Slot| match slot {
        Slot::Ready(bytes) => Some(FallbackReply::Ready(bytes.clone())),
        _ => slot.command().map(|(command, style)| FallbackReply::Error(command, style.silent)),
    };
    slots.iter().filter_map(fallback).collect()
}

/// Whether libraries rely on a command to succeed: it concerns the connection's login, database, subscriptions,
/// transaction, tracking or reply mode, and Redis accepts it while it loads, is stale or is busy. `EXEC` is not among
/// them, because its error ends the transaction as the client expects.
pub(super) fn sets_up_connection(command: &Command) -> bool {
    let has = |flag| command.flags.has(flag);
    matches!(command.route, Route::Session(_))
        && matches!(command.group, Group::Connection | Group::Transactions | Group::Pubsub)
        && (has(Flag::AllowBusy) || has(Flag::Loading) && has(Flag::Stale))
        && !has(Flag::Admin)
        && !is_exec(command)
}

/// Returns whether Redis accepts a command while its data is loading.
pub(super) fn runs_while_loading(command: &Command, multi: &Multi) -> bool {
    let is_allowed = |command: &Command| command.flags.has(Flag::Loading);
    is_allowed(command) && !(is_exec(command) && multi.has(|queued| !is_allowed(queued)))
}

impl<B: Backend> Session<B> {
    /// Holds a request of a client that has connected to a starting node. Once the node has started, applies the
    /// `protected-mode` that it could not know before.
    pub(super) async fn await_start(&mut self, request: &Request) -> Flow {
        if self.login.awaits_startup() {
            let args: ArgList<'_> = request.args().collect();
            let args = Args::new(&args);
            let would_close =
                |command| sets_up_connection(command) && !self.runs_during_startup(command, args);
            let wait = match quorate_commands::resolve(args) {
                Ok(command) if would_close(command) && command.flags.has(Flag::NoAuth) => StartWait::Login,
                Ok(command) if would_close(command) => StartWait::Long,
                _ => StartWait::Short,
            };
            self.backend.wait_for_start(wait).await;
            self.refresh();
        }
        if self.login.is_protected() && !self.login.awaits_startup() {
            self.backend.context().stats.connections_rejected.fetch_add(1, Relaxed);
            self.backend.context().clients.outcomes.record_request(&self.client, Outcomes::PROTECTED);
            self.output.reply.error(PROTECTED);
            return Flow::Close;
        }
        Flow::Continue
    }

    /// Returns the error for a client whose session predates the node's catching up, when its users may be stale.
    pub(super) fn startup_rejection(&self) -> Option<&'static str> {
        // The node may have just caught up. The session picks that up with its next request.
        self.login
            .awaits_startup()
            .then(|| self.backend.admission().refusal().or(Admission::Loading.refusal()))
            .flatten()
    }

    /// Returns whether a request is served before the node knows its users and settings. Many clients identify
    /// themselves and poll `INFO` first, and drop their queued commands on an error. These requests reveal no data and no
    /// other client.
    pub(super) fn runs_during_startup(&self, command: &Command, args: Args<'_>) -> bool {
        match command.route {
            Route::Session(SessionCommand::Auth) => false,
            Route::Session(SessionCommand::Hello) => !hello_logs_in(args),
            Route::Session(SessionCommand::Immediate(ImmediateCommand::Select))
                if args.integer(1).is_ok_and(|number| self.is_above_databases(number)) =>
            {
                false
            }
            _ => {
                command.flags.has(Flag::NoAuth)
                    || command.is_early && self.backend.admission() != Admission::Removed
            }
        }
    }

    /// Whether the client would be misled by an error that says the node cannot serve. An in-process client sees every
    /// error, and has no library that repeats commands for it. A worker's library repeats a blocking command by itself
    /// after a crash, but passes an error on.
    fn would_mislead(&self, command: &Command, is_silent: bool) -> bool {
        is_silent
            || command.waits.is_possible() && self.is_sent_away(Outage::Detected)
            || sets_up_connection(command)
                && !self.login.is_direct_caller()
                && !Mutation::SetupRejected.is_on()
    }

    /// Whether a graceful shutdown takes no further request. A client's library sends the unanswered ones to another node,
    /// but would pass an error on to the application.
    #[inline]
    pub(super) fn must_disconnect(&self) -> bool {
        self.backend.context().clients.is_closing() && !self.login.is_direct_caller()
    }

    /// Keeps the rest of the pipeline from running if the client leaves without seeing the error.
    fn note_unavailable(&mut self, command: &Command, text: &str) {
        self.output.has_unavailable_error = true;
        self.client.presence.note_dropped();
        let is_write = command.may_write() || is_exec(command) || self.multi.is_open();
        if is_write && OUTAGE_CODES.iter().any(|code| text.starts_with(code)) {
            self.output.has_dropped_write = true;
            self.output.set_urgent();
        }
    }

    /// Replies to a request that was not admitted.
    pub(super) fn reply_to_rejection(&mut self, args: Args<'_>, rejection: Rejection) -> Step {
        let silent = self.output.take_silent();
        match rejection {
            Rejection::Error(error) => self.reject(args, &error, silent),
            Rejection::Unavailable(command, text) => {
                let must_close = self.would_mislead(command, silent);
                self.note_unavailable(command, &text);
                self.reject(args, &Error::text(text), must_close);
                return if must_close { Step::Close } else { self.flow_after_failure().into() };
            }
            Rejection::Outdated(_) => unreachable!("the request is admitted again after the wait"),
            Rejection::Close => return Step::Close,
        }
        Step::Taken
    }

    /// Replies to a session command that has failed. The caller discards the reply of a silent one.
    pub(super) fn reply_to_failure(&mut self, command: &Command, is_silent: bool, failed: Failed) -> Flow {
        let (text, must_close, flow) = match failed {
            Failed::Error(error) => (error.to_string(), false, Flow::Continue),
            Failed::Unavailable(Failure::Refused(text)) => {
                self.note_unavailable(command, &text);
                (text, self.would_mislead(command, is_silent), self.flow_after_failure())
            }
            Failed::Unavailable(Failure::Unknown) => return Flow::Close,
        };
        self.backend.context().count_error(&self.client, command, text.as_bytes());
        if must_close {
            return Flow::Close;
        }
        self.output.reply.error(&text);
        flow
    }

    /// Replies to a request that has run alone, and that the node could not serve.
    pub(super) fn fail_request(&mut self, command: &'static Command, style: Style, failure: Failure) -> Flow {
        self.fail_group(vec![FallbackReply::Error(command, style.silent)], failure)
    }

    /// Replies to the first pending requests, which the node could not serve.
    pub(super) fn fail_pending(&mut self, count: usize, failure: Failure) -> Flow {
        let slots = self.pending.take(count);
        self.fail_group(fallback_replies(&slots), failure)
    }

    pub(super) fn fail_group(&mut self, fallbacks: Vec<FallbackReply>, failure: Failure) -> Flow {
        let Failure::Refused(text) = failure else { return Flow::Close };
        if self.must_disconnect() {
            return Flow::Close;
        }
        let mut first_misleading = None;
        for (index, fallback) in fallbacks.iter().enumerate() {
            let FallbackReply::Error(command, is_silent) = *fallback else { continue };
            self.note_unavailable(command, &text);
            if first_misleading.is_none() && self.would_mislead(command, is_silent) {
                first_misleading = Some(index);
            }
        }
        let mut reported = fallbacks;
        let unreported = reported.split_off(first_misleading.unwrap_or(reported.len()));
        self.reject_pending(reported, &text);
        if unreported.is_empty() {
            return self.flow_after_failure();
        }
        // A later reply, such as that to `CLIENT REPLY ON`, would show the client that the silent request has run.
        let end = self.output.reply.len();
        self.reject_pending(unreported, &text);
        if Mutation::SilentRejected.is_on() {
            return Flow::Continue;
        }
        self.output.reply.truncate(end);
        Flow::Close
    }

    /// Replies with the error to all pending requests, except those with a ready reply.
    pub(super) fn reject_pending(&mut self, fallbacks: Vec<FallbackReply>, text: &str) {
        let context = self.backend.context();
        for fallback in fallbacks {
            match fallback {
                FallbackReply::Ready(bytes) => self.output.reply.raw(&bytes),
                FallbackReply::Error(command, silent) => {
                    context.stats.rejected(command);
                    context.count_error(&self.client, command, text.as_bytes());
                    if !silent {
                        self.output.reply.error(text);
                    }
                }
            }
        }
    }
}
