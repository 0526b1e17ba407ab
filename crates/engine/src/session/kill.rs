//! `CLIENT KILL`, which applies to the whole cluster.
//!
//! Every reachable node closes and counts its matching clients. A kill of all connections of a user also ends that user's
//! logins in the log, so that it reaches the other nodes when they return, and the requests that are on their way.
//!
//! Invariant: a kill that names a user fails if one of the connections that it names may keep its access.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;

use bytes::BytesMut;
use quorate_commands::{Args, Error};
use quorate_machine::state::internal;
use quorate_resp::Value;

use super::backend::{Backend, PeerReplies};
use super::client::{ClientType, client_kind};
use super::context::ServerContext;
use super::registry::ConnectedClient;
use super::unavailable::Failed;
use super::{Flow, Session, remote_clients, signed};
use crate::requests::group::{Failure, RequestGroup, Slot};

const INCOMPLETE: &str =
    "CLUSTERDOWN Only the connections on the reachable nodes were closed; repeat the command later";

/// The filter of `CLIENT KILL`.
#[derive(Default)]
struct KillFilter<'a> {
    id: Option<u64>,
    addr: Option<&'a [u8]>,
    laddr: Option<&'a [u8]>,
    kind: Option<ClientType>,
    user: Option<&'a [u8]>,
    /// `MAXAGE`: younger connections are kept.
    age_seconds_min: Option<u64>,
    keep_self: bool,
}

impl<B: Backend> Session<B> {
    pub(super) async fn client_kill(&mut self, args: Args<'_>) -> Result<Flow, Failed> {
        let old_form = args.len() == 3;
        let filter = kill_filter(args)?;
        if let Some(user) = filter.user.filter(|user| self.tunables.users.get(user).is_none()) {
            let user = String::from_utf8_lossy(user);
            return Err(Error::text(format!("ERR No such user '{user}'")).into());
        }
        let is_here = filter.id.is_some_and(|id| self.backend.context().clients.remote_node_of(id).is_none());
        let PeerReplies { sum: mut killed, is_partial } = if is_here {
            PeerReplies::default()
        } else {
            self.backend.query_other_nodes(filter.id, remote_clients::encode(args.from(0))).await
        };
        let mut flow = Flow::Continue;
        for client in filter.matching(self.backend.context()) {
            let own = client.id == self.client.id;
            if own && filter.keep_self {
                continue;
            }
            killed += 1;
            if own {
                flow = Flow::Close;
            } else {
                client.kill();
            }
        }
        match filter.user {
            Some(user) if filter.names_only_user() && self.tunables.users.version() > 0 => {
                self.end_logins(user).await?;
            }
            Some(_) if is_partial => return Err(Error::text(INCOMPLETE).into()),
            _ => {}
        }
        match (old_form, killed) {
            (true, 0) => return Err(Error::text("ERR No such client").into()),
            (true, _) => self.output.reply.ok(),
            (false, _) => self.output.reply.integer(killed),
        }
        Ok(flow)
    }

    /// Ends all logins of a user except this connection's.
    async fn end_logins(&mut self, user: &[u8]) -> Result<(), Failed> {
        let group =
            RequestGroup { client: None, ..self.group(vec![Slot::Internal(internal::kill_user(user))]) };
        self.client.ends_own_logins.store(true, SeqCst);
        let reply = self.backend.write(group).await;
        let result = match reply.map(|reply| Value::decode(&mut BytesMut::from(reply))) {
            Ok(Ok(Some(Value::Integer(version)))) => {
                self.login.outlast(&self.client, version.cast_unsigned());
                Ok(())
            }
            Ok(Ok(Some(Value::Error(text)))) => {
                Err(Error::text(String::from_utf8_lossy(&text).into_owned()).into())
            }
            Err(Failure::Refused(_)) => Err(Error::text(INCOMPLETE).into()),
            Ok(_) | Err(Failure::Unknown) => Err(Failure::Unknown.into()),
        };
        self.client.ends_own_logins.store(false, SeqCst);
        // The changes since have skipped this connection.
        self.tunables.invalidate();
        self.reload_settings();
        result
    }
}

/// Runs `CLIENT KILL` on behalf of another node. Returns the number of killed clients.
pub(super) fn kill_for_peer(context: &ServerContext, args: Args<'_>) -> i64 {
    let Ok(filter) = kill_filter(args) else { return 0 };
    let killed = filter.matching(context);
    killed.iter().for_each(|client| client.kill());
    signed(killed.len())
}

impl KillFilter<'_> {
    fn names_only_user(&self) -> bool {
        matches!(
            self,
            KillFilter { id: None, addr: None, laddr: None, kind: None, age_seconds_min: None, .. }
        )
    }

    fn matching(&self, context: &ServerContext) -> Vec<Arc<ConnectedClient>> {
        let mut clients = match self.id {
            Some(id) => context.clients.get(id).into_iter().collect(),
            None => context.clients.all(),
        };
        clients.retain(|client| self.matches(client));
        clients
    }

    fn matches(&self, client: &ConnectedClient) -> bool {
        self.addr.is_none_or(|addr| addr == client.origin.addr.as_bytes())
            && self.laddr.is_none_or(|laddr| laddr == client.origin.laddr.as_bytes())
            && self.user.is_none_or(|user| user == client.user().name())
            && self.kind.is_none_or(|kind| kind.matches(client))
            && self.age_seconds_min.is_none_or(|seconds| client.age_seconds() >= seconds)
    }
}

fn kill_filter(args: Args<'_>) -> Result<KillFilter<'_>, Error> {
    if args.len() == 3 {
        // The old form, with only an address, may kill its own connection.
        return Ok(KillFilter { addr: Some(args.at(2)), ..KillFilter::default() });
    }
    let mut filter = KillFilter { keep_self: true, ..KillFilter::default() };
    for pair in args.from(2).chunks(2) {
        let &[option, value] = pair else { return Err(Error::Syntax) };
        match option.to_ascii_lowercase().as_slice() {
            b"id" => {
                let id = quorate_resp::parse_u64(value).filter(|&id| id > 0 && i64::try_from(id).is_ok());
                filter.id = Some(id.ok_or_else(|| Error::text("ERR client-id should be greater than 0"))?);
            }
            b"maxage" => {
                let seconds = quorate_resp::parse_i64(value)
                    .ok_or_else(|| Error::text("ERR maxage is not an integer or out of range"))?;
                if seconds <= 0 {
                    return Err(Error::text("ERR maxage should be greater than 0"));
                }
                filter.age_seconds_min = Some(seconds.unsigned_abs());
            }
            b"type" => filter.kind = Some(client_kind(value)?),
            b"addr" => filter.addr = Some(value),
            b"laddr" => filter.laddr = Some(value),
            b"user" => filter.user = Some(value),
            b"skipme" if value.eq_ignore_ascii_case(b"yes") => filter.keep_self = true,
            b"skipme" if value.eq_ignore_ascii_case(b"no") => filter.keep_self = false,
            _ => return Err(Error::Syntax),
        }
    }
    Ok(filter)
}
