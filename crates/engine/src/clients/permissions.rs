//! Counts ACL denials, and applies changes of ACL users to open connections.
//!
//! No connection outlives its user, or stays subscribed to a channel that its user may no longer access. Requests are
//! admitted in `session::admit`, and judged again by [`Users::authorize`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed, Ordering::SeqCst};

use bytes::Bytes;
use quorate_commands::{
    AclDenied, Args, Command, Credential, Denial, DenialReason, SubscriptionKind, User, Users,
};

use super::acl_log::{AclLog, Context, DeniedEntry};
use super::context::ServerContext;
use super::identity::Identity;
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

    /// Closes the connections whose logins have ended, and those with subscriptions that are now forbidden. Notifies the
    /// other connections of changed users. Its cost does not depend on the number of users.
    pub(crate) fn apply_user_changes(&self, before: &Users, now: &Users) {
        // First, so that each subscription is checked either here or when it is registered.
        self.notifications.set_users(now);
        for client in self.clients.all() {
            let Some(identity) = client.identity() else { continue };
            let user = match client.ends_own_logins.load(SeqCst) {
                true => now.get(identity.user.name()).cloned(),
                false => client.current_user(&identity, now),
            };
            // The session may have seen the change already, so its own user is no measure.
            let old = before.get(identity.user.name()).unwrap_or(&identity.user);
            let has_forbidden_subscription = |user: &User| {
                !user.listens_to_all_of(old)
                    && self.notifications.any_subscription(client.id, |kind, name| {
                        !user.may_listen(name, kind == SubscriptionKind::Pattern)
                    })
            };
            match user {
                Some(user) if Arc::ptr_eq(&user, old) => {}
                Some(user) if !has_forbidden_subscription(&user) => client.permissions_changed.notify_one(),
                _ => client.end_login(),
            }
        }
    }
}

impl ConnectedClient {
    /// Returns the client's user after a change of the users, or `None` if its connection must be closed.
    pub(crate) fn current_user(&self, identity: &Identity, users: &Users) -> Option<Arc<User>> {
        match identity.user_in(users) {
            Ok(user) => Some(Arc::clone(user)),
            // An in-process caller has no connection to close, or to open again. So it outlasts `CLIENT KILL USER`.
            Err(Denial::Revoked) if self.is_direct_caller() => {
                let name = identity.user.name();
                let user = users
                    .get(name)
                    .filter(|user| identity.is_of(user) && identity.credential == Credential::Confirmed);
                Some(user.map_or_else(|| Arc::new(User::gone(name)), Arc::clone))
            }
            // Its next request is rejected.
            Err(Denial::NeedsLogin) if !self.listens() => {
                self.has_needed_login.store(true, SeqCst);
                Some(Arc::clone(users.default_user()))
            }
            Err(_) => None,
        }
    }

    /// Closes the connection after the replies to its running requests. It gets no further push.
    pub(crate) fn end_login(&self) {
        self.close_push_queue();
        self.revoke();
    }
}
