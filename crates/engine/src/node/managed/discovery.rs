//! Peer discovery for managed membership: nodes exchange introductions, by name and through the seed address.
//!
//! | an introduction shows | so that |
//! |---|---|
//! | the sender's current IP address | no connection waits for a DNS cache to expire |
//! | that the sender has data | a node with an empty disk joins it instead of forming a second cluster |
//! | that the sender serves another cluster | only one of the two clusters is ready |
//! | how many voters the sender wants | the leader waits until the voters agree |
//! | that the requester was removed | it rejoins, even if its log never named its peers |
//!
//! Requests present no identity, so they reach nodes of any cluster, but they need the secret or a certificate as every
//! peer connection does. Both sides learn from an exchange, so only nodes that start or are not ready call often.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::FuturesUnordered;
use quorate_raft::{CallError, NodeId};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::ManagedMembership;
use crate::cluster::addresses;
use crate::cluster::formation::Membership;
use crate::membership::introductions::{INTRODUCTION_TIMEOUT, Introduction};
use crate::node::Inner;
use crate::replication::peers::{INTRODUCE, json, parse};

const RPC_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause between rounds while the node searches for its cluster, for at most [`SEARCH_TIMEOUT`] after its start.
const SEARCH_INTERVAL: Duration = Duration::from_millis(200);
const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between later rounds of a node that is not ready, and of one that is.
const UNREADY_INTERVAL: Duration = Duration::from_secs(1);
const READY_INTERVAL: Duration = Duration::from_secs(5);
/// Rounds that must complete before a cluster may form.
const SEARCH_ROUNDS: u32 = 10;
/// Calls to the seed address in each round. Each reaches one node at random.
const SEED_CALLS: usize = 4;
/// Most of the other addresses do not exist, so only every fifth round tries them.
const ROUNDS_PER_WIDE_SEARCH: u32 = 5;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Starts discovery if the membership is managed, and gives the configured peers a moment to reply. The check of the
/// data directory needs their current addresses.
pub(in crate::node) async fn start(inner: &Arc<Inner>) {
    let Some(managed) = inner.extensions.managed.clone() else { return };
    inner.peers.introductions.lock().is_searching = true;
    let node = inner.clone();
    inner.critical_tasks.spawn("discovery", async move {
        node.stop.run_until_cancelled(run(&node, &managed)).await.unwrap_or_default();
    });
    let mut missing = configured(inner);
    missing.remove(&inner.options.announce.peer);
    let all_met = async {
        while !missing.is_empty() {
            sleep(POLL_INTERVAL).await;
            missing.retain(|address| !inner.peers.introductions.lock().has_met(address));
        }
    };
    let _some_are_down = timeout(RPC_TIMEOUT, all_met).await;
}

/// Handles another node's introduction, and returns this node's.
pub(in crate::node) async fn respond(inner: &Inner, theirs: &Introduction) -> Option<Introduction> {
    let managed = inner.extensions.managed.as_ref()?;
    record(inner, managed, theirs);
    let mut own = introduction(inner, managed);
    if let Some(running) = inner.running.get().filter(|_| theirs.cluster == own.cluster) {
        own.removed_at = running.cluster.removal_of(NodeId(theirs.node)).await;
    }
    Some(own)
}

async fn run(inner: &Inner, managed: &ManagedMembership) {
    let mut wanted_voters = managed.wanted_voters.clone();
    // Rounds overlap, so that a dead address delays no other. Each ends within `RPC_TIMEOUT`.
    let mut rounds = FuturesUnordered::<BoxFuture<'_, Option<CallError>>>::new();
    let (mut started, mut completed) = (0_u32, 0_u32);
    let (mut next, mut rejected) = (Instant::now(), 0_u32);
    loop {
        tokio::select! {
            biased;
            Some(rejection) = rounds.next() => {
                completed = completed.saturating_add(1);
                inner.peers.introductions.lock().is_searching = completed < SEARCH_ROUNDS;
                // A proxy whose backend is restarting closes the connection, which looks like a rejection too.
                rejected = if rejection.is_some() { rejected.saturating_add(1) } else { 0 };
                if let Some(error) = rejection.filter(|_| rejected == SEARCH_ROUNDS) {
                    tracing::warn!("peer-seed: {error}");
                }
            }
            Ok(()) = wanted_voters.changed() => next = Instant::now(),
            () = sleep_until(next) => {
                let own = introduction(inner, managed);
                let is_settled = own.is_ready && started >= SEARCH_ROUNDS;
                let is_searching = started < SEARCH_ROUNDS || inner.started.elapsed() < SEARCH_TIMEOUT;
                next = Instant::now() + match (is_settled, is_searching) {
                    (true, _) => READY_INTERVAL,
                    (false, true) => SEARCH_INTERVAL,
                    (false, false) => UNREADY_INTERVAL,
                };
                let mut targets = members(inner);
                if !is_settled {
                    targets.extend(configured(inner));
                    if started.is_multiple_of(ROUNDS_PER_WIDE_SEARCH) {
                        targets.extend(managed.other_addresses.iter().cloned());
                    }
                }
                targets.remove(&own.address);
                started = started.saturating_add(1);
                rounds.push(Box::pin(round(inner, managed, own, targets)));
            }
        }
    }
}

/// Exchanges introductions with `targets` and the seed address. Returns a rejection if no seed call succeeds.
async fn round(
    inner: &Inner,
    managed: &ManagedMembership,
    own: Introduction,
    targets: BTreeSet<String>,
) -> Option<CallError> {
    let by_name = join_all(targets.iter().map(|address| exchange(inner, managed, &own, address)));
    let seeds = managed.seed.iter().cycle().take(SEED_CALLS);
    let by_seed = join_all(seeds.map(|address| exchange(inner, managed, &own, address)));
    let (_, results) = tokio::join!(by_name, by_seed);
    let errors: Vec<CallError> = results.into_iter().map(Result::err).collect::<Option<_>>()?;
    errors.into_iter().find(|error| matches!(error, CallError::Rejected { .. }))
}

async fn exchange(
    inner: &Inner,
    managed: &ManagedMembership,
    own: &Introduction,
    address: &str,
) -> Result<(), CallError> {
    let response =
        inner.peers.transport().call_anonymously(address, INTRODUCE, json(own), RPC_TIMEOUT).await?;
    let theirs: Introduction = parse(&response)?;
    record(inner, managed, &theirs);
    if let Some(index) = theirs.removed_at {
        managed.removed_at.get_or_init(|| index);
    }
    Ok(())
}

fn record(inner: &Inner, managed: &ManagedMembership, theirs: &Introduction) {
    let Some(address) = addresses::parse_advertised(theirs.address.as_bytes()) else { return };
    // The seed address also leads to this node.
    if theirs.number == managed.number || !inner.peers.introductions.lock().record(theirs, Instant::now()) {
        return;
    }
    let transport = inner.peers.transport();
    if let Some(resolved) = theirs.resolved {
        transport.set_resolved_address(address, resolved, INTRODUCTION_TIMEOUT);
    }
    if theirs.cluster.is_some() && transport.identity().cluster == 0 {
        inner.peers.invitations.lock().insert(theirs.number, address.to_owned());
    }
}

fn introduction(inner: &Inner, managed: &ManagedMembership) -> Introduction {
    let transport = inner.peers.transport();
    let (identity, is_ready) = (transport.identity(), inner.health().is_ok());
    inner.peers.introductions.lock().has_served |= is_ready;
    Introduction {
        number: managed.number,
        address: inner.options.announce.peer.clone(),
        resolved: managed.ip.map(|ip| SocketAddr::new(ip, transport.local_addr().port())),
        cluster: (identity.cluster != 0).then(|| format!("{:032x}", identity.cluster)),
        node: identity.node.0,
        is_blank: inner.is_blank.load(Ordering::Acquire),
        is_ready,
        wanted_voters: managed.wanted_voters(),
        removed_at: None,
    }
}

/// The peer addresses in the settings.
fn configured(inner: &Inner) -> BTreeSet<String> {
    match &inner.options.membership {
        Membership::Static { peers, .. } => peers.values().cloned().collect(),
        Membership::Join { through, .. } => through.iter().cloned().collect(),
    }
}

/// The peer addresses of the other members.
fn members(inner: &Inner) -> BTreeSet<String> {
    let Some(running) = inner.running.get() else { return BTreeSet::new() };
    running.raft.members().nodes.into_values().map(|info| info.peer).collect()
}
