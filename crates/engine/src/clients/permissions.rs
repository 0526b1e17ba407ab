//! Counts ACL denials, and applies changes of ACL users to open connections.
//!
//! No connection outlives its user, or stays subscribed to a channel that its user may no longer access. Requests are
//! checked in `session::acl`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use quorate_commands::{AclDenied, Args, Command, DenialReason, SubscriptionKind, User, Users};

use super::acl_log::{AclLog, Context, DeniedEntry};
use super::context::ServerContext;
use super::registry::ConnectedClient;

#[derive(Debug, Default)]
pub(crate) struct Denials {
    pub(crate) log: AclLog,
    /// Indexed by [`DenialReason`].
    counts: [AtomicU64; 4],
}

impl Denials {
    /// Returns the denials since startup: authentication, commands, keys, channels.
    pub(crate) fn counts(&self) -> [u64; 4] {
        [DenialReason::Auth, DenialReason::Command, DenialReason::Key, DenialReason::Channel]
            .map(|denial| self.counts[denial as usize].load(Relaxed))
    }
}

impl ServerContext {
    /// Counts a denial and adds it to the ACL log.
    pub(crate) fn record_denial(
        &self,
        context: Context,
        user: &Bytes,
        denied: AclDenied,
        command: &'static Command,
        args: Args<'_>,
        client: String,
    ) {
        self.denials.counts[denied.reason as usize].fetch_add(1, Relaxed);
        let object = match denied.reason {
            DenialReason::Command => Bytes::from(command.full_name()),
            DenialReason::Key | DenialReason::Channel | DenialReason::Auth => {
                Bytes::copy_from_slice(args.at(denied.arg_index))
            }
        };
        let entry = DeniedEntry { denial: denied.reason, context, object, user: user.clone(), client };
        self.denials.log.record(entry, self.tunables().denials_max);
    }

    /// Closes the connections of deleted users, and those with subscriptions that are now forbidden. Notifies the other
    /// connections of changed users.
    pub(crate) fn apply_user_changes(&self, before: &Users, now: &Users) {
        // First, so that each subscription is checked either here or when it is registered.
        self.notifications.set_users(now);
        for user in before.iter() {
            let next = now.get(user.name()).filter(|next| next.born() == user.born());
            if next.is_some_and(|next| Arc::ptr_eq(next, user)) {
                continue;
            }
            let has_forbidden_subscription = |client: &ConnectedClient, next: &User| {
                self.notifications.any_subscription(client.id, |kind, name| {
                    !next.may_listen(name, kind == SubscriptionKind::Pattern)
                })
            };
            let gone = User::gone(user.name());
            for client in self.clients.all() {
                let own = client.user();
                let is_theirs = own.name() == user.name() && own.born() == user.born();
                // An in-process caller has no connection to close.
                match next.map(Arc::as_ref).or(client.is_direct_caller().then_some(&gone)) {
                    _ if !is_theirs => {}
                    Some(next)
                        if next.listens_to_all_of(user) || !has_forbidden_subscription(&client, next) =>
                    {
                        client.permissions_changed.notify_one();
                    }
                    _ => client.revoke(),
                }
            }
        }
    }
}
