//! Keeps a node with an empty disk from forming a second cluster beside its former one.
//!
//! `peers` need not list the former cluster: it may have grown by joins since. But its members go on connecting to the
//! node's address, at least once in 1.5 seconds. So a blank node listens before it takes part in forming a cluster. A
//! member that finds a blank node also sends it an invitation with its own address, through which the node rejoins.
//!
//! With managed membership, the node also searches for members itself ([`crate::membership::introductions`]).
//!
//! Invariant: only a peer that has passed the handshake (secret, certificate) counts.
//!
//! Called by: formation, the peer service, and the task that pings members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_raft::NodeId;
use quorate_settings::ClusterId;
use tokio::time::Instant;

use crate::cluster::addresses;
use crate::membership::rules;
use crate::replication::peers::{INVITE, Invitation, Peers};

/// How long a blank node listens for members of a former cluster.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(2);
const INVITE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns whether a former cluster may still contact this node. `all` is the setting `peers`.
pub(crate) fn is_listening(number: u32, all: &BTreeMap<u32, String>, peers: &Peers) -> bool {
    // No peer can know a port that the system has just chosen.
    let is_known = all.get(&number).is_none_or(|own| !own.ends_with(":0"));
    (is_known && peers.age() < LISTEN_TIMEOUT) || peers.introductions.lock().is_searching
}

/// Returns the members of a former cluster that have dialled this node for its number, or have introduced themselves.
///
/// A member that `all` lists counts only while it keeps connecting, because formation queries it anyway, and it may
/// have lost its disk since. Any other counts until this node restarts: it may only be restarting or partitioned.
pub(crate) fn members(number: u32, all: &BTreeMap<u32, String>, peers: &Peers) -> BTreeSet<NodeId> {
    let visits = peers.transport().visits().into_iter();
    let is_listed = |node| all.contains_key(&rules::number_of(node));
    let introduced = peers.introductions.lock().with_data(Instant::now());
    visits
        .filter(|visit| rules::number_of(visit.wanted) == number)
        .filter(|visit| !is_listed(visit.from) || visit.at.elapsed() < LISTEN_TIMEOUT)
        .map(|visit| visit.from)
        .chain(introduced.into_iter().filter(|node| !is_listed(*node)))
        .collect()
}

/// Invites the node that has rejected a connection for `member`, in case it is that member without its data.
pub(crate) async fn invite(peers: &Peers, member: NodeId, own_address: &str) {
    let Some(address) = peers.transport().address_of(member) else { return };
    let invitation = Invitation { node: member.0, through: addresses::advertised(own_address).to_owned() };
    // The next rejected ping repeats it.
    let _ = peers.call_address::<()>(&address, INVITE, &invitation, INVITE_TIMEOUT).await;
}

/// Keeps an invitation if it is meant for this node, whose number is `number`, and the node has no identity.
pub(crate) fn accept_invitation(peers: &Peers, number: u32, from: NodeId, invitation: &Invitation) {
    let is_wanted = rules::number_of(NodeId(invitation.node)) == number;
    if let Some(address) = addresses::parse_advertised(invitation.through.as_bytes())
        && is_wanted
        && peers.transport().identity().cluster == ClusterId::NONE
    {
        peers.invitations.lock().insert(rules::number_of(from), address.to_owned());
    }
}
