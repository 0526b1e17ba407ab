//! openraft's types (prefixed `O`) and their conversions to ours. None of them leaves the crate.

use std::{any::Any, collections::BTreeSet, fmt, sync::Arc};

use bytes::Bytes;
use openraft::{
    EntryPayload, OptionalSend, RaftTypeConfig,
    errors::{ClientWriteError, ForwardReason, ForwardToLeader},
    raft::{ClientWriteResult, responder::Responder},
    vote::RaftVote,
};
use quorate_storage::{Entry, EntryKind, LeaderId, LogId, NodeId, Vote};

use crate::{
    Error, LeaderRejection, Members, NodeInfo, Payload, adapters::runtime::Runtime, wire::membership,
};

/// openraft's type configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TypeConfig;

/// An `Arc`, because a follower's core clones the leader's info at each wake-up.
pub(crate) type ONode = Arc<NodeInfo>;
pub(crate) type OLeaderId = openraft::vote::leader_id_adv::LeaderId<u64, u64>;
pub(crate) type OLogId = openraft::LogId<OLeaderId>;
pub(crate) type OVote = openraft::Vote<OLeaderId>;
pub(crate) type OPayload = EntryPayload<Data, OMembership>;
pub(crate) type OEntry = openraft::Entry<OLeaderId, OPayload>;
pub(crate) type OMembership = openraft::Membership<u64, ONode>;
pub(crate) type OStoredMembership = openraft::StoredMembership<OLeaderId, OMembership>;
pub(crate) type OSnapshotMeta = openraft::SnapshotMeta<OLeaderId, OMembership>;

impl RaftTypeConfig for TypeConfig {
    type D = Data;
    type R = ();
    type NodeId = u64;
    type Node = ONode;
    type Term = u64;
    type LeaderId = OLeaderId;
    type Vote = OVote;
    type Membership = OMembership;
    type MembershipEdit = openraft::ChangeMembers<u64, ONode>;
    type Payload = OPayload;
    type Entry = OEntry;
    type AsyncRuntime = Runtime;
    type Responder<T>
        = RejectionResponder
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

/// Proposed bytes.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Data(pub(crate) Bytes);

impl fmt::Debug for Data {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Display for Data {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Calls back when a proposal is rejected or lost. If it is dropped without a result, it reports that Raft has stopped.
pub(crate) struct RejectionResponder(Option<Box<dyn FnOnce(LeaderRejection) + Send>>);

impl RejectionResponder {
    pub(crate) fn new(rejected: impl FnOnce(LeaderRejection) + Send + 'static) -> Self {
        Self(Some(Box::new(rejected)))
    }
}

impl Drop for RejectionResponder {
    fn drop(&mut self) {
        if let Some(rejected) = self.0.take() {
            rejected(LeaderRejection::Stopped);
        }
    }
}

// openraft's responders are generic over the result, but this one only ever receives that of a write.
impl<T: OptionalSend + 'static> Responder<TypeConfig, T> for RejectionResponder {
    fn on_complete(mut self, result: T) {
        let Some(rejected) = self.0.take() else { return };
        let outcome = (&result as &dyn Any).downcast_ref::<ClientWriteResult<TypeConfig>>();
        match outcome.expect("only outcomes of writes are reported") {
            Ok(_) => {}
            Err(ClientWriteError::ForwardToLeader(forward)) => rejected(rejection(forward)),
            Err(ClientWriteError::LogEntryDiscarded(forward)) => {
                rejected(LeaderRejection::Discarded { leader: forward.leader_id.map(NodeId) });
            }
            Err(_) => rejected(LeaderRejection::Retry("the leader is not accepting proposals")),
        }
    }
}

/// Converts openraft's rejection. A leader that cannot act names no leader, so that callers do not loop back to it.
pub(crate) fn rejection(forward: &ForwardToLeader<TypeConfig>) -> LeaderRejection {
    match forward.reason {
        ForwardReason::NotLeader => LeaderRejection::NotLeader { leader: forward.leader_id.map(NodeId) },
        ForwardReason::LeadershipTransfer => LeaderRejection::Retry("a leadership transfer is in progress"),
        ForwardReason::LeaseExpired => LeaderRejection::Retry("a quorum has not confirmed the leader yet"),
    }
}

pub(crate) fn log_id(id: &OLogId) -> LogId {
    LogId::new(id.leader_id.term, id.leader_id.node_id, id.index)
}

pub(crate) fn o_log_id(id: LogId) -> OLogId {
    OLogId { leader_id: o_leader_id(id.leader), index: id.index }
}

fn o_leader_id(id: LeaderId) -> OLeaderId {
    OLeaderId { term: id.term, node_id: id.node }
}

pub(crate) fn vote(vote: &OVote) -> Vote {
    let leader = RaftVote::leader_id(vote);
    Vote {
        leader: LeaderId { term: leader.term, node: leader.node_id },
        committed: RaftVote::is_committed(vote),
    }
}

pub(crate) fn o_vote(vote: Vote) -> OVote {
    OVote::from_leader_id(o_leader_id(vote.leader), vote.committed)
}

pub(crate) fn members(membership: &OMembership) -> Members {
    let set = |ids: &BTreeSet<u64>| ids.iter().copied().map(NodeId).collect();
    Members {
        voters: membership.get_joint_config().iter().map(set).collect(),
        learners: membership.non_write_voter_ids().map(NodeId).collect(),
        nodes: membership.nodes().map(|(id, info)| (NodeId(*id), NodeInfo::clone(info))).collect(),
    }
}

pub(crate) fn o_membership(members: &Members) -> Result<OMembership, Error> {
    let voters = members.voters.iter().map(|set| set.iter().map(|id| id.0).collect()).collect();
    let nodes: std::collections::BTreeMap<u64, ONode> =
        members.nodes.iter().map(|(id, info)| (id.0, Arc::new(info.clone()))).collect();
    OMembership::new(voters, nodes)
        .map_err(|error| Error::Format { what: "the membership", reason: error.to_string() })
}

/// Converts an entry for the log, without copying its payload.
pub(crate) fn stored_entry(entry: OEntry) -> Entry {
    let (kind, payload) = match entry.payload {
        EntryPayload::Blank => (EntryKind::Blank, Bytes::new()),
        EntryPayload::Normal(Data(bytes)) => (EntryKind::Batch, bytes),
        EntryPayload::Membership(membership) => {
            (EntryKind::Membership, membership::encode(&members(&membership)).into())
        }
    };
    Entry { id: log_id(&entry.log_id), kind: kind.into(), payload }
}

pub(crate) fn is_membership(entry: &Entry) -> bool {
    matches!(EntryKind::from_byte(entry.kind), Some(EntryKind::Membership))
}

/// Converts an entry for openraft.
pub(crate) fn o_entry(entry: Entry) -> Result<OEntry, Error> {
    let log_id = o_log_id(entry.id);
    let payload = match Payload::try_from(entry)? {
        Payload::Blank => EntryPayload::Blank,
        Payload::Data(bytes) => EntryPayload::Normal(Data(bytes)),
        Payload::Members(members) => EntryPayload::Membership(o_membership(&members)?),
    };
    Ok(OEntry { log_id, payload })
}
