//! Internal requests, which only nodes send: their encoding, and their effect on the state.
//!
//! The first argument names the request, and is part of the log format. Every node ignores an unknown request.

use bytes::Bytes;
use quorate_commands::locks::{LockAction, LockRequest};
use quorate_commands::settings::{SettingId, logged_password};
use quorate_commands::{MemoryReport, State, SubscriptionKind, Ticket, Unblocker};
use quorate_keyspace::{Blob, DbIndex, Millis};
use quorate_raft_types::NodeId;
use quorate_resp::{Reply, Request, format_integer, parse_i64, parse_u64};
use smallvec::SmallVec;

use super::effects::{Effect, Frontend, WaiterEffects};
use super::voter_memory::Report;

const COUNT: &[u8] = b"count";
const COMPARE: &[u8] = b"compare";
const FORGET: &[u8] = b"forget";
const DELIVERY_ACKS: &[u8] = b"hand-overs";
const FIRST_PASSWORD: &[u8] = b"first-password";
const KILL_USER: &[u8] = b"kill-user";
const MEMORY_LIMIT: &[u8] = b"memory-limit";
const VOTER_DOWN: &[u8] = b"voter-down";
const EARLIER_READS: &[u8] = b"earlier-reads";
const LOCK_ACTIONS: [(LockAction, &[u8]); 3] =
    [(LockAction::Acquire, b"lock"), (LockAction::Renew, b"renew-lock"), (LockAction::Release, b"unlock")];

/// Whether the initial password has been applied.
pub const FIRST_PASSWORD_SET: SettingId = SettingId::of("first-auth-placed");

/// Adds deltas to the sending node's subscription counts.
pub fn count_subscriptions(deltas: &[(SubscriptionKind, Bytes, i64)]) -> Request {
    const KINDS: [&[u8]; SubscriptionKind::ALL.len()] = [b"0", b"1", b"2"];
    let numbers: SmallVec<_, 1> = deltas.iter().map(|(.., by)| format_integer(*by)).collect();
    let args = deltas.iter().zip(&numbers).flat_map(|((kind, name, _), by)| [KINDS[kind.index()], by, name]);
    Request::from_args(std::iter::once(COUNT).chain(args))
}

/// Reports the sending node's subscription counts back to it.
pub fn compare_subscriptions() -> Request {
    Request::from_args([COMPARE])
}

/// Removes the subscription counts of an unreachable node.
pub fn forget_subscriptions(node: NodeId) -> Request {
    Request::from_args([FORGET, node.0.to_string().as_bytes()])
}

/// Acks pending deliveries as received (`true`) or lost. An empty one forces a batch, on which acks can piggyback.
pub fn ack_deliveries(acks: &[(Ticket, bool)]) -> Request {
    let tickets = |wanted: bool| -> Vec<u8> {
        let tickets = acks.iter().filter(|(_, is_received)| *is_received == wanted);
        tickets.flat_map(|(ticket, _)| ticket.0.to_le_bytes()).collect()
    };
    Request::from_args([DELIVERY_ACKS, &tickets(true), &tickets(false), b""])
}

/// Resets a delivery's age, if it is still pending.
pub fn renew_delivery(ticket: Ticket) -> Request {
    Request::from_args([DELIVERY_ACKS, b"", b"", &ticket.0.to_le_bytes()])
}

/// Sets the password of a cluster that has never had one.
pub fn first_password(password: &str, level: u32) -> Request {
    let hashed = (level >= State::HASHED_PASSWORDS).then(|| logged_password(password.as_bytes()));
    Request::from_args([FIRST_PASSWORD, hashed.as_deref().unwrap_or(password.as_bytes())])
}

/// Ends the logins of a user. Its reply is the new version of the users. Needs [`State::JUDGED_REQUESTS`].
pub fn kill_user(name: &[u8]) -> Request {
    Request::from_args([KILL_USER, name])
}

/// Decodes a request of [`kill_user`].
pub(super) fn killed_user<'a>(args: &[&'a [u8]]) -> Option<&'a [u8]> {
    if let [KILL_USER, name] = *args { Some(name) } else { None }
}

/// Reports the sending node's memory, or that it has no limit. Memory pressure needs [`State::MEMORY_BUDGET`].
pub fn memory_limit(report: Option<MemoryReport>) -> Request {
    let (limit, pressure) = report.map_or((0, None), |report| (report.limit_bytes, report.data_bytes_max));
    let numbers = [limit].into_iter().chain(pressure).map(|bytes| Bytes::from(bytes.to_string()));
    Request::from_args([Bytes::from_static(MEMORY_LIMIT)].into_iter().chain(numbers).collect::<Vec<_>>())
}

/// Reports that a voter is down, so that the quorum cannot count on its memory. Needs [`State::MEMORY_BUDGET`].
pub fn voter_down(node: NodeId) -> Request {
    Request::from_args([VOTER_DOWN, node.0.to_string().as_bytes()])
}

/// Reports when keys were last read on the sending node. Needs [`State::EARLIER_READS`].
pub fn earlier_reads(db: DbIndex, reads: &[(Millis, Blob)]) -> Request {
    let times: Vec<u8> = reads.iter().flat_map(|(at, _)| at.0.to_le_bytes()).collect();
    let db = [db.as_u8()];
    let keys = reads.iter().map(|(_, key)| &key[..]);
    Request::from_args([EARLIER_READS, &db, &times].into_iter().chain(keys))
}

/// Changes a lock. Its reply is the result of its action. Needs [`State::LOCK_TABLE`].
pub fn change_lock(LockRequest { action, name, holder, ttl_ms }: LockRequest<'_>) -> Request {
    let (_, verb) = LOCK_ACTIONS.iter().find(|(known, _)| *known == action).expect("each action has a name");
    Request::from_args([verb, name, holder, ttl_ms.to_string().as_bytes()])
}

/// Decodes a request of [`change_lock`].
pub(super) fn lock_request<'a>(args: &[&'a [u8]]) -> Option<LockRequest<'a>> {
    let [verb, name, holder, ttl_ms] = *args else { return None };
    let (action, _) = LOCK_ACTIONS.into_iter().find(|(_, known)| *known == verb)?;
    Some(LockRequest { action, name, holder, ttl_ms: parse_u64(ttl_ms)?.try_into().ok()? })
}

/// Returns whether a request only reports on a node. A report that is lost is made again, by whichever node is up.
pub fn is_report(request: &Request) -> bool {
    matches!(request.args().next(), Some(MEMORY_LIMIT | VOTER_DOWN | FORGET))
}

/// Applies an internal request of `sender`. Returns what it reports on a node's memory, if anything.
pub(super) fn apply<F: Frontend>(
    unblocker: &mut Unblocker<'_, WaiterEffects<'_, F>>,
    sender: NodeId,
    args: &[&[u8]],
    reply: &mut Reply,
) -> Option<(NodeId, Report)> {
    if let Some(request) = lock_request(args).filter(|_| unblocker.state.feature_level >= State::LOCK_TABLE) {
        match unblocker.state.change_lock(request, unblocker.version, unblocker.events) {
            Ok(result) => reply.integer(result),
            Err(error) => reply.error(&error.to_string()),
        }
        return None;
    }
    let memory = |limit, data_bytes_max| {
        Some((sender, Report::Memory(MemoryReport { limit_bytes: parse_u64(limit)?, data_bytes_max })))
    };
    match *args {
        [MEMORY_LIMIT, limit] => return memory(limit, None),
        [MEMORY_LIMIT, limit, data] => return memory(limit, Some(parse_u64(data)?)),
        [VOTER_DOWN, node] => return Some((NodeId(parse_u64(node)?), Report::Down)),
        [FIRST_PASSWORD, password] => set_first_password(unblocker.state, password),
        [DELIVERY_ACKS, received, lost, renewed] => {
            unblocker.ack_deliveries(tickets(received));
            unblocker.renew_deliveries(tickets(renewed));
            let mut lost: Vec<_> = tickets(lost).collect();
            if !lost.is_empty() {
                lost.sort_unstable();
                unblocker.put_back(|one| one.node == sender.0 && lost.binary_search(&one.ticket).is_ok());
                unblocker.serve_ready_keys();
            }
        }
        [COUNT, ref deltas @ ..] => {
            for [kind, by, name] in deltas.as_chunks().0 {
                let kind = parse_i64(kind).and_then(|index| u8::try_from(index).ok());
                if let (Some(kind), Some(by)) = (kind.and_then(SubscriptionKind::from_index), parse_i64(by)) {
                    unblocker.state.subscriptions.change(kind, name, sender.0, by);
                }
            }
        }
        [EARLIER_READS, &[db], times, ref keys @ ..]
            if unblocker.state.feature_level >= State::EARLIER_READS =>
        {
            let (now, version) = (unblocker.state.clock, unblocker.version);
            let db = unblocker.state.keyspace.db_mut(DbIndex::new(db.into())?);
            for (at, key) in times.as_chunks().0.iter().zip(keys) {
                db.touch_at(key, Millis(i64::from_le_bytes(*at)), now, version);
            }
        }
        [COMPARE, ..] => unblocker.sink.0.emit(Effect::SubscriptionCounts(sender, unblocker.state)),
        [FORGET, node, ..] => {
            if let Some(node) = parse_u64(node)
                && unblocker.state.subscriptions.remove_node(node)
            {
                unblocker.sink.0.emit(Effect::SubscriptionsRemoved(NodeId(node)));
            }
        }
        _ => {}
    }
    None
}

/// Returns whether an internal request is known to change nothing that a read of a key depends on.
pub(super) fn leaves_keys_unchanged(args: &[&[u8]]) -> bool {
    match *args {
        [DELIVERY_ACKS, _, lost, _] => lost.is_empty(),
        [COUNT | COMPARE | FORGET, ..] => true,
        _ => false,
    }
}

fn tickets(list: &[u8]) -> impl Iterator<Item = Ticket> {
    list.as_chunks().0.iter().map(|ticket| Ticket(u64::from_le_bytes(*ticket)))
}

/// Sets the password once in a cluster's life, and only if the default user needs none.
pub fn set_first_password(state: &mut State, password: &[u8]) {
    if state.settings.switch(FIRST_PASSWORD_SET) {
        return;
    }
    let default = state.users.default_user();
    let done: (&[u8], &[u8]) = (FIRST_PASSWORD_SET.row().name.as_bytes(), b"yes");
    let is_open = default.needs_no_password() && default.is_enabled();
    if !is_open || state.configure(&[(b"requirepass", password), done]).is_err() {
        // A password is set already, or this one is invalid. Every node decides alike.
        state.configure(&[done]).expect("setting a boolean cannot fail");
    }
}
