//! Peer discovery for managed membership: nodes exchange introductions, by name and through the seed address.
//!
//! | an introduction shows | so that |
//! |---|---|
//! | the sender's current IP address | no connection waits for a DNS cache to expire |
//! | that the sender has data | a node with an empty disk joins it instead of forming a second cluster |
//! | that the sender serves another cluster | only one of the two clusters is ready |
//! | how many voters the sender wants | the leader waits until the voters agree |
//! | that the requester was removed | it rejoins, even if its log never named its peers |
//! | that the sender has a log | a sole voter that never admitted it knows that its own disk was rolled back |
//!
//! Requests present no identity, so they reach nodes of any cluster, but they need the secret or a certificate as every
//! peer connection does. Both sides learn from an exchange, so only nodes that start or are not ready call often.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::FuturesUnordered;
use quorate_raft::{CallError, NodeId};
use quorate_settings::ClusterId;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::managed::ManagedMembership;
use crate::cluster::formation::Membership;
use crate::cluster::{Cluster, addresses};
use crate::membership::introductions::{INTRODUCTION_TIMEOUT, Introduction};
use crate::replication::peers::{INTRODUCE, Peers, json, parse};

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

/// The facts about the local node that its introduction needs.
pub(crate) trait LocalMember: Sync {
    fn is_ready(&self) -> bool;
    /// Whether its data directory was checked and belongs to no cluster.
    fn is_blank(&self) -> bool;
    /// Whether it has any entry or snapshot, once it runs under its id.
    fn has_log(&self) -> Option<bool>;
    /// Returns its cluster, once it has one.
    fn cluster(&self) -> Option<&Cluster>;
}

/// The peer discovery of one node.
pub(crate) struct Discovery<'a> {
    pub(crate) managed: &'a ManagedMembership,
    pub(crate) peers: &'a Peers,
    pub(crate) membership: &'a Membership,
    /// The node's advertised peer address.
    pub(crate) address: &'a str,
    pub(crate) node: &'a dyn LocalMember,
}

impl Discovery<'_> {
    /// Gives the configured peers a moment to reply to [`Self::run`].
    pub(crate) async fn meet_configured(&self) {
        let mut missing = self.configured();
        missing.remove(self.address);
        let all_met = async {
            while !missing.is_empty() {
                sleep(POLL_INTERVAL).await;
                missing.retain(|address| !self.peers.introductions.lock().has_met(address));
            }
        };
        // Some peers may be down.
        let _ = timeout(RPC_TIMEOUT, all_met).await;
    }

    /// Handles another node's introduction, and returns this node's.
    pub(crate) async fn respond(&self, theirs: &Introduction) -> Introduction {
        self.record(theirs);
        let mut own = self.introduction();
        if let Some(cluster) = self.node.cluster().filter(|_| theirs.cluster == own.cluster) {
            own.removed_at = cluster.removal_of(NodeId(theirs.node), theirs.has_log == Some(false)).await;
        }
        own
    }

    /// Exchanges introductions, until it is dropped.
    pub(crate) async fn run(&self) {
        let mut wanted_voters = self.managed.wanted_voters.clone();
        // Rounds overlap, so that a dead address delays no other. Each ends within `RPC_TIMEOUT`.
        let mut rounds = FuturesUnordered::<BoxFuture<'_, Option<CallError>>>::new();
        let (mut started, mut completed) = (0_u32, 0_u32);
        let (mut next, mut rejected) = (Instant::now(), 0_u32);
        loop {
            tokio::select! {
                biased;
                Some(rejection) = rounds.next() => {
                    completed = completed.saturating_add(1);
                    self.peers.introductions.lock().is_searching = completed < SEARCH_ROUNDS;
                    // A proxy whose backend is restarting closes the connection, which looks like a rejection too.
                    rejected = if rejection.is_some() { rejected.saturating_add(1) } else { 0 };
                    if let Some(error) = rejection.filter(|_| rejected == SEARCH_ROUNDS) {
                        tracing::warn!("peer-seed: {error}");
                    }
                }
                Ok(()) = wanted_voters.changed() => next = Instant::now(),
                () = sleep_until(next) => {
                    let own = self.introduction();
                    let is_settled = own.is_ready && started >= SEARCH_ROUNDS;
                    let is_searching = started < SEARCH_ROUNDS || self.peers.age() < SEARCH_TIMEOUT;
                    next = Instant::now() + match (is_settled, is_searching) {
                        (true, _) => READY_INTERVAL,
                        (false, true) => SEARCH_INTERVAL,
                        (false, false) => UNREADY_INTERVAL,
                    };
                    let mut targets = self.members();
                    if !is_settled {
                        targets.extend(self.configured());
                        if started.is_multiple_of(ROUNDS_PER_WIDE_SEARCH) {
                            targets.extend(self.managed.other_addresses.iter().cloned());
                        }
                    }
                    targets.remove(&own.address);
                    started = started.saturating_add(1);
                    rounds.push(Box::pin(self.round(own, targets)));
                }
            }
        }
    }

    /// Exchanges introductions with `targets` and the seed address. Returns a rejection if no seed call succeeds.
    async fn round(&self, own: Introduction, targets: BTreeSet<String>) -> Option<CallError> {
        let by_name = join_all(targets.iter().map(|address| self.exchange(&own, address)));
        let seeds = self.managed.seed.iter().cycle().take(SEED_CALLS);
        let by_seed = join_all(seeds.map(|address| self.exchange(&own, address)));
        let (_, results) = tokio::join!(by_name, by_seed);
        let errors: Vec<CallError> = results.into_iter().map(Result::err).collect::<Option<_>>()?;
        errors.into_iter().find(|error| matches!(error, CallError::Rejected { .. }))
    }

    async fn exchange(&self, own: &Introduction, address: &str) -> Result<(), CallError> {
        let response =
            self.peers.transport().call_anonymously(address, INTRODUCE, json(own), RPC_TIMEOUT).await?;
        let theirs: Introduction = parse(&response)?;
        self.record(&theirs);
        if let Some(index) = theirs.removed_at {
            self.managed.removal_reports.lock().insert(theirs.number, index);
        }
        Ok(())
    }

    fn record(&self, theirs: &Introduction) {
        let Some(address) = addresses::parse_advertised(theirs.address.as_bytes()) else { return };
        // The seed address also leads to this node.
        if theirs.number == self.managed.number
            || !self.peers.introductions.lock().record(theirs, Instant::now())
        {
            return;
        }
        let transport = self.peers.transport();
        if let Some(resolved) = theirs.resolved {
            transport.set_resolved_address(address, resolved, INTRODUCTION_TIMEOUT);
        }
        if theirs.cluster.is_some() && transport.identity().cluster == ClusterId::NONE {
            self.peers.invitations.lock().insert(theirs.number, address.to_owned());
        }
    }

    fn introduction(&self) -> Introduction {
        let transport = self.peers.transport();
        let (identity, is_ready) = (transport.identity(), self.node.is_ready());
        self.peers.introductions.lock().has_served |= is_ready;
        Introduction {
            number: self.managed.number,
            address: self.address.to_owned(),
            resolved: self.managed.ip.map(|ip| SocketAddr::new(ip, transport.local_addr().port())),
            cluster: identity.cluster.known(),
            node: identity.node.0,
            is_blank: self.node.is_blank(),
            is_ready,
            wanted_voters: self.managed.wanted_voters(),
            has_log: self.node.has_log(),
            removed_at: None,
        }
    }

    /// The peer addresses in the settings.
    fn configured(&self) -> BTreeSet<String> {
        match self.membership {
            Membership::Static { peers, .. } => peers.values().cloned().collect(),
            Membership::Join { through, .. } => through.iter().cloned().collect(),
        }
    }

    /// The peer addresses of the other members.
    fn members(&self) -> BTreeSet<String> {
        self.node.cluster().map(Cluster::peer_addresses).unwrap_or_default()
    }
}
