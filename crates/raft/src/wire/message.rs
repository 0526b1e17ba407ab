//! Encoding of Raft's RPCs. Headers are written field by field; large payloads are never copied.
//!
//! ```text
//! vote 17:    0 8 term   8 8 node   16 1 committed
//! log id 25:  0 1 present   1 8 term   9 8 node   17 8 index
//!
//! append (kind 1; frame id: stream << 32 | number)   response
//! 0  17  vote of the leader                          0   1  0 matching, 1 conflict, 2 higher vote
//! 17 25  the entry before the first                  1   1  1 if the responder's disk is full
//! 42 25  committed                                   2  25  log id, for 0 and 1
//! 67  1  flags, see `AppendOptions`                  27 17  vote, for 2
//! 68  4  number of entries                           44 25  last durable entry, for a heartbeat with flag 1
//! 72  …  entries: term 8, node 8, index 8, kind 1, zero 3, length 4, payload
//!                                                    69  1  for a heartbeat: 1 if the responder's clients wait for commits
//! …   8  durable commit index, with flag 4
//!
//! receipt (a response of kind 12, before the response to an append with flag 1)
//! 0  25  last entry received
//! 25  1  1 if it counts for the memory rule
//!
//! vote and pre-vote (kinds 2, 3)                     response
//! 0  17  vote                                        0  17  vote of the responder
//! 17 25  last entry of the candidate                 17  1  granted
//! 42  1  1 in a transfer of leadership               18 25  its last entry
//! 43  1  1 in a forced election; absent otherwise    43  1  1 in doubt, 2 loss accepted; absent otherwise
//!                                                    44 16  term and node of its last forced election, if any
//!
//! transfer (kind 4)                                  response
//! 0  17  vote of the leader                          0   1  0 accepted, 1 another vote, 2 log not flushed
//! 17  8  target node
//! 25 25  last entry of the leader
//!
//! snapshot begin (kind 5)                            response
//! 0  17  vote                                        0   1  0 continue, 1 not needed
//! 17 25  last entry in the snapshot                  1  17  vote of the responder
//! 42  8  bytes of the file                           18  8  offset to resume from
//! 50  …  name of the snapshot, UTF-8
//!
//! snapshot chunk (kind 6): 0 8 offset, 8 … bytes     response: 0 8 next offset
//! snapshot end (kind 7): 0 17 vote                   response: 0 17 vote of the responder
//! confirm leader, promise (kinds 8, 10): 0 17 vote   response: 0 1 1 if that is the responder's durable vote
//!
//! leader down (kind 9)                               response
//! 0  17  vote of the leader                          0   1  1 if the responder finds it down too
//!                                                    1  25  last entry of the responder
//!
//! echo (kind 11): any bytes                          response: the same bytes
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use openraft::EntryPayload;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use quorate_storage::{Entry, LeaderId, LogId, Vote};

use crate::{
    Error,
    protocol::{
        doubt::{Doubt, VoterState},
        memory_rule::Confirmation,
    },
    types::{self, OEntry, OLogId, OVote, TypeConfig},
};

pub(crate) const APPEND: u8 = 1;
pub(crate) const VOTE: u8 = 2;
pub(crate) const PRE_VOTE: u8 = 3;
pub(crate) const TRANSFER: u8 = 4;
pub(crate) const SNAPSHOT_BEGIN: u8 = 5;
pub(crate) const SNAPSHOT_CHUNK: u8 = 6;
pub(crate) const SNAPSHOT_END: u8 = 7;
pub(crate) const CONFIRM_LEADER: u8 = 8;
pub(crate) const LEADER_DOWN: u8 = 9;
/// [`CONFIRM_LEADER`], and the start of the vote embargo.
pub(crate) const PROMISE: u8 = 10;
/// Returns its body; see `transport/probe.rs`.
pub(crate) const ECHO: u8 = 11;
/// The kind of a response frame that holds a receipt.
pub(crate) const RECEIPT: u8 = 12;

/// Smaller payloads are copied next to their header, which is cheaper than another slice in a vectored write.
const SHARED_BYTES_MIN: usize = 4096;
/// Bytes of an AppendEntries message before its entries.
const APPEND_HEAD_BYTES: usize = 72;
const ENTRY_HEADER_BYTES: usize = 32;
const APPEND_RESPONSE_BYTES: usize = 44;
const LOG_ID_BYTES: usize = 25;

type Result<T> = std::result::Result<T, Error>;

fn truncated() -> Error {
    Error::Format { what: "a peer's message", reason: "the message is truncated".into() }
}

fn malformed(reason: impl Into<String>) -> Error {
    Error::Format { what: "a peer's message", reason: reason.into() }
}

fn u64_of(body: &mut Bytes) -> Result<u64> {
    body.try_get_u64_le().map_err(|_| truncated())
}

fn u8_of(body: &mut Bytes) -> Result<u8> {
    body.try_get_u8().map_err(|_| truncated())
}

fn u32_of(body: &mut Bytes) -> Result<u32> {
    body.try_get_u32_le().map_err(|_| truncated())
}

fn put_leader(body: &mut BytesMut, leader: LeaderId) {
    body.put_u64_le(leader.term);
    body.put_u64_le(leader.node);
}

fn leader_of(body: &mut Bytes) -> Result<LeaderId> {
    Ok(LeaderId { term: u64_of(body)?, node: u64_of(body)? })
}

fn put_vote(body: &mut BytesMut, vote: &OVote) {
    let vote = types::vote(vote);
    put_leader(body, vote.leader);
    body.put_u8(u8::from(vote.committed));
}

fn vote_of(body: &mut Bytes) -> Result<OVote> {
    Ok(types::o_vote(Vote { leader: leader_of(body)?, committed: u8_of(body)? != 0 }))
}

fn put_log_id(body: &mut BytesMut, id: Option<&OLogId>) {
    let stored = id.map(types::log_id).unwrap_or_default();
    body.put_u8(u8::from(id.is_some()));
    put_leader(body, stored.leader);
    body.put_u64_le(stored.index);
}

fn log_id_of(body: &mut Bytes) -> Result<Option<OLogId>> {
    let present = u8_of(body)? != 0;
    let id = LogId::new(u64_of(body)?, u64_of(body)?, u64_of(body)?);
    Ok(present.then(|| types::o_log_id(id)))
}

/// What Quorate adds to AppendEntries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct AppendOptions {
    /// Flag 1: send a receipt, and respond only to the last of the messages that one fsync completes. In a heartbeat:
    /// report the last durable entry.
    pub(crate) wants_receipt: bool,
    /// Flag 2: the receipt should count for the memory rule.
    pub(crate) wants_memory: bool,
    /// Flag 4: the durable commit index, if it is below the commit index.
    pub(crate) durable_commit: Option<u64>,
    /// Flag 8: the fsync may be delayed, because the leader does not expect to wait for it.
    pub(crate) is_lazy: bool,
}

/// Encodes an AppendEntries message as slices for a vectored write.
pub(crate) fn encode_append(request: AppendEntriesRequest<TypeConfig>, options: AppendOptions) -> Vec<Bytes> {
    let mut parts = Vec::new();
    let copied = |entry: &OEntry| match &entry.payload {
        EntryPayload::Normal(data) if data.0.len() < SHARED_BYTES_MIN => ENTRY_HEADER_BYTES + data.0.len(),
        _ => ENTRY_HEADER_BYTES,
    };
    let mut head =
        BytesMut::with_capacity(APPEND_HEAD_BYTES + request.entries.iter().map(copied).sum::<usize>() + 8);
    put_vote(&mut head, &request.vote);
    put_log_id(&mut head, request.prev_log_id.as_ref());
    put_log_id(&mut head, request.leader_commit.as_ref());
    let AppendOptions { wants_receipt, wants_memory, durable_commit, is_lazy } = options;
    head.put_u8(
        u8::from(wants_receipt)
            | u8::from(wants_memory) << 1
            | u8::from(durable_commit.is_some()) << 2
            | u8::from(is_lazy) << 3,
    );
    head.put_u32_le(u32::try_from(request.entries.len()).expect("entries are bounded by the options"));
    for entry in request.entries {
        let entry = types::stored_entry(entry);
        head.put_u64_le(entry.id.leader.term);
        head.put_u64_le(entry.id.leader.node);
        head.put_u64_le(entry.id.index);
        head.put_u8(entry.kind);
        head.put_bytes(0, 3);
        head.put_u32_le(u32::try_from(entry.payload.len()).expect("payloads are bounded by the frame"));
        if entry.payload.len() < SHARED_BYTES_MIN {
            head.extend_from_slice(&entry.payload);
        } else {
            parts.push(head.split().freeze());
            parts.push(entry.payload);
        }
    }
    if let Some(index) = durable_commit {
        head.put_u64_le(index);
    }
    parts.push(head.freeze());
    parts
}

pub(crate) fn decode_append(mut body: Bytes) -> Result<(AppendEntriesRequest<TypeConfig>, AppendOptions)> {
    let vote = vote_of(&mut body)?;
    let prev_log_id = log_id_of(&mut body)?;
    let leader_commit = log_id_of(&mut body)?;
    let flags = u8_of(&mut body)?;
    let count = usize::try_from(u32_of(&mut body)?).map_err(|_| truncated())?;
    if count > body.len() / ENTRY_HEADER_BYTES {
        return Err(truncated());
    }
    let after = |index: u64, count: u64| {
        index.checked_add(count).ok_or_else(|| malformed("the indexes of the entries exceed 64 bits"))
    };
    let first = prev_log_id.map_or(Ok(0), |id: OLogId| after(id.index, 1))?;
    let mut entries = Vec::with_capacity(count);
    for next in first..after(first, count as u64)? {
        let id = LogId::new(u64_of(&mut body)?, u64_of(&mut body)?, u64_of(&mut body)?);
        if id.index != next {
            return Err(malformed(format!("found entry {id} where index {next} was expected")));
        }
        let kind = u8_of(&mut body)?;
        if body.len() < 7 {
            return Err(truncated());
        }
        body.advance(3);
        let bytes = usize::try_from(u32_of(&mut body)?).map_err(|_| truncated())?;
        if bytes > body.len() {
            return Err(truncated());
        }
        let payload = body.split_to(bytes);
        entries.push(types::o_entry(Entry { id, kind, payload })?);
    }
    let durable_commit = (flags & 4 != 0).then(|| u64_of(&mut body)).transpose()?;
    let options = AppendOptions {
        wants_receipt: flags & 1 != 0,
        wants_memory: flags & 2 != 0,
        durable_commit,
        is_lazy: flags & 8 != 0,
    };
    Ok((AppendEntriesRequest { vote, prev_log_id, entries, leader_commit }, options))
}

pub(crate) fn encode_receipt(last: LogId, what: Confirmation) -> Bytes {
    let mut body = BytesMut::with_capacity(26);
    put_log_id(&mut body, Some(&types::o_log_id(last)));
    body.put_u8(u8::from(what == Confirmation::Held));
    body.freeze()
}

pub(crate) fn decode_receipt(mut body: Bytes) -> Result<(LogId, Confirmation)> {
    let last = log_id_of(&mut body)?.ok_or_else(|| malformed("a receipt names no entry"))?;
    let what = if u8_of(&mut body)? == 1 { Confirmation::Held } else { Confirmation::Received };
    Ok((types::log_id(&last), what))
}

/// Extends the response to a heartbeat by the last durable entry, and by whether clients wait for commits.
pub(crate) fn with_heartbeat_extras(
    response: Bytes,
    durable: Option<LogId>,
    has_waiting_clients: bool,
) -> Bytes {
    if durable.is_none() && !has_waiting_clients {
        return response;
    }
    let mut body = BytesMut::from(response);
    put_log_id(&mut body, durable.map(types::o_log_id).as_ref());
    if has_waiting_clients {
        body.put_u8(1);
    }
    body.freeze()
}

/// Returns whether the response to a heartbeat says that clients wait for commits.
pub(crate) fn has_waiting_clients(response: &Bytes) -> bool {
    response.get(APPEND_RESPONSE_BYTES + LOG_ID_BYTES) == Some(&1)
}

/// Returns the last durable entry in the response to a heartbeat, if it has one.
pub(crate) fn durable_entry(response: &Bytes) -> Option<LogId> {
    let mut rest = response.slice(APPEND_RESPONSE_BYTES.min(response.len())..);
    rest.has_remaining().then(|| log_id_of(&mut rest).ok())??.as_ref().map(types::log_id)
}

/// Encodes a follower's AppendEntries response, and whether its disk is full.
pub(crate) fn encode_append_response(result: &AppendResult<TypeConfig>, disk_full: bool) -> Bytes {
    let mut body = BytesMut::with_capacity(APPEND_RESPONSE_BYTES);
    let (tag, id, vote) = match result {
        Ok(matching) => (0, matching.as_ref(), None),
        Err(AppendError::Conflict { log_id, .. }) => (1, Some(log_id), None),
        Err(AppendError::HigherVote(vote)) => (2, None, Some(*vote)),
    };
    body.put_u8(tag);
    body.put_u8(u8::from(disk_full));
    put_log_id(&mut body, id);
    put_vote(&mut body, &vote.unwrap_or_else(|| types::o_vote(Vote::default())));
    body.freeze()
}

pub(crate) fn decode_append_response(mut body: Bytes) -> Result<(AppendResult<TypeConfig>, bool)> {
    let tag = u8_of(&mut body)?;
    let disk_full = u8_of(&mut body)? != 0;
    let id = log_id_of(&mut body)?;
    let vote = vote_of(&mut body)?;
    let result = match (tag, id) {
        (0, id) => Ok(id),
        (1, Some(log_id)) => Err(AppendError::Conflict { log_id, hint: None }),
        (2, _) => Err(AppendError::HigherVote(vote)),
        _ => return Err(malformed(format!("invalid AppendEntries response with tag {tag}"))),
    };
    Ok((result, disk_full))
}

pub(crate) fn encode_vote(request: &VoteRequest<TypeConfig>, is_forced: bool) -> Bytes {
    let mut body = BytesMut::with_capacity(44);
    put_vote(&mut body, &request.vote);
    put_log_id(&mut body, request.last_log_id.as_ref());
    body.put_u8(u8::from(request.leadership_transfer_from.is_some()));
    if is_forced {
        body.put_u8(1);
    }
    body.freeze()
}

/// Returns the request, and whether the election is forced. The message does not say which leader a transfer comes from,
/// so it counts as one from `followed`, the receiver's own vote.
pub(crate) fn decode_vote(mut body: Bytes, followed: Vote) -> Result<(VoteRequest<TypeConfig>, bool)> {
    let vote = vote_of(&mut body)?;
    let last_log_id = log_id_of(&mut body)?;
    let leadership_transfer_from = (u8_of(&mut body)? != 0).then(|| types::o_vote(followed));
    Ok((VoteRequest { vote, last_log_id, leadership_transfer_from }, body.first() == Some(&1)))
}

pub(crate) fn encode_vote_response(answer: &VoteResponse<TypeConfig>, state: VoterState) -> Bytes {
    let mut body = BytesMut::with_capacity(60);
    put_vote(&mut body, &answer.vote);
    body.put_u8(u8::from(answer.vote_granted));
    put_log_id(&mut body, answer.last_log_id.as_ref());
    match state.doubt {
        Doubt::Sure => return body.freeze(),
        Doubt::Unresolved => body.put_u8(1),
        Doubt::LossAccepted => body.put_u8(2),
    }
    if let Some(candidate) = state.forced {
        put_leader(&mut body, candidate);
    }
    body.freeze()
}

pub(crate) fn decode_vote_response(mut body: Bytes) -> Result<(VoteResponse<TypeConfig>, VoterState)> {
    let vote = vote_of(&mut body)?;
    let vote_granted = u8_of(&mut body)? != 0;
    let answer = VoteResponse { vote, vote_granted, last_log_id: log_id_of(&mut body)? };
    let doubt = match body.try_get_u8().ok() {
        None => Doubt::Sure,
        Some(2) => Doubt::LossAccepted,
        Some(_) => Doubt::Unresolved,
    };
    let forced = body.has_remaining().then(|| leader_of(&mut body)).transpose()?;
    Ok((answer, VoterState { doubt, forced }))
}

pub(crate) fn encode_transfer(request: &TransferLeaderRequest<TypeConfig>) -> Bytes {
    let mut body = BytesMut::with_capacity(50);
    put_vote(&mut body, request.from_leader());
    body.put_u64_le(*request.to_node_id());
    put_log_id(&mut body, request.last_log_id());
    body.freeze()
}

pub(crate) fn decode_transfer(mut body: Bytes) -> Result<TransferLeaderRequest<TypeConfig>> {
    let vote = vote_of(&mut body)?;
    let to = u64_of(&mut body)?;
    Ok(TransferLeaderRequest::new(vote, to, log_id_of(&mut body)?))
}

/// The start of a snapshot transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotBegin {
    pub(crate) vote: OVote,
    pub(crate) last: Option<OLogId>,
    pub(crate) total_bytes: u64,
    pub(crate) name: String,
}

pub(crate) fn encode_begin(begin: &SnapshotBegin) -> Bytes {
    let mut body = BytesMut::new();
    put_vote(&mut body, &begin.vote);
    put_log_id(&mut body, begin.last.as_ref());
    body.put_u64_le(begin.total_bytes);
    body.extend_from_slice(begin.name.as_bytes());
    body.freeze()
}

pub(crate) fn decode_begin(mut body: Bytes) -> Result<SnapshotBegin> {
    let vote = vote_of(&mut body)?;
    let last = log_id_of(&mut body)?;
    let total_bytes = u64_of(&mut body)?;
    let name =
        String::from_utf8(body.to_vec()).map_err(|_| malformed("the snapshot name is not valid UTF-8"))?;
    Ok(SnapshotBegin { vote, last, total_bytes, name })
}

/// The response to [`SnapshotBegin`]: the offset to resume from, or `None` if the snapshot is not needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BeginResponse {
    pub(crate) vote: OVote,
    pub(crate) offset: Option<u64>,
}

pub(crate) fn encode_begin_response(answer: &BeginResponse) -> Bytes {
    let mut body = BytesMut::with_capacity(26);
    body.put_u8(u8::from(answer.offset.is_none()));
    put_vote(&mut body, &answer.vote);
    body.put_u64_le(answer.offset.unwrap_or_default());
    body.freeze()
}

pub(crate) fn decode_begin_response(mut body: Bytes) -> Result<BeginResponse> {
    let not_needed = u8_of(&mut body)? != 0;
    let vote = vote_of(&mut body)?;
    let offset = u64_of(&mut body)?;
    Ok(BeginResponse { vote, offset: (!not_needed).then_some(offset) })
}

pub(crate) fn encode_offset(offset: u64) -> Bytes {
    Bytes::copy_from_slice(&offset.to_le_bytes())
}

/// Splits off the offset.
pub(crate) fn decode_offset(mut body: Bytes) -> Result<(u64, Bytes)> {
    Ok((u64_of(&mut body)?, body))
}

pub(crate) fn encode_plain_vote(vote: &OVote) -> Bytes {
    let mut body = BytesMut::with_capacity(17);
    put_vote(&mut body, vote);
    body.freeze()
}

pub(crate) fn decode_plain_vote(mut body: Bytes) -> Result<OVote> {
    vote_of(&mut body)
}

/// Encodes whether this node finds the leader down, and the last entry of its log.
pub(crate) fn encode_leader_down_response(is_gone: bool, last: Option<LogId>) -> Bytes {
    let mut body = BytesMut::with_capacity(26);
    body.put_u8(u8::from(is_gone));
    put_log_id(&mut body, last.map(types::o_log_id).as_ref());
    body.freeze()
}

pub(crate) fn decode_leader_down_response(mut body: Bytes) -> Result<(bool, Option<LogId>)> {
    let is_gone = u8_of(&mut body)? != 0;
    Ok((is_gone, log_id_of(&mut body)?.as_ref().map(types::log_id)))
}

#[cfg(test)]
mod tests;
