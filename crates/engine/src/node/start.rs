//! The steps of a node's start, in order: the peer port, the data directory, Raft, the cluster, and catching up.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_machine::log::batch::Origin;
use quorate_raft::{Components, LogId, PeerIdentity, Raft, RaftOptions, Transport, TransportOptions};
use quorate_storage::{ApplyTrace, DataDir, Disk, Executor, Log};
use tokio::sync::mpsc;
use tokio::task::JoinError;

use super::inner::Inner;
use super::service::Service;
use crate::apply::applier::Applier;
use crate::apply::flush_holds::FlushHolds;
use crate::apply::reclaim::Reclaimer;
use crate::apply::shared::SharedState;
use crate::apply::traced::{Traced, Tracer};
use crate::cluster::addresses;
use crate::host::binding::{self, Unbound};
use crate::parts::{
    Bootstrap, CatchUp, Common, DeclaredTarget, Error, Lifecycle, NodeConfig, Phase, Replication, Tasks,
    Transition,
};
use crate::replication::health;
use crate::requests::batcher::Batcher;
use crate::services::restore::Restore;

/// The allowance in a peer message beyond the largest request group, for other entries and headers.
const FRAME_OVERHEAD_BYTES: usize = 16 << 20;
/// How often recovery logs its progress.
const PROGRESS_LOG_INTERVAL: Duration = Duration::from_secs(5);

impl Inner {
    /// Binds the peer port, and continues the start in the background.
    pub(super) async fn start(config: Arc<NodeConfig>) -> Result<Arc<Inner>, Error> {
        let tasks = Tasks::new(&config)?;
        let transport = listen_for_peers(&config, &tasks).await?;
        let inner = Arc::new(tasks.clone().on_own_clock(|| Inner::new(config, tasks, transport.clone())));
        let (form, formed) = mpsc::channel(4);
        let service =
            Service { node: Arc::downgrade(&inner), formed: form, has_reported_clone: Arc::default() };
        transport.set_service(Arc::new(service));
        let Inner { common, lifecycle, storage, memory, take_over, .. } = &*inner;
        let bootstrap = Bootstrap::new(common, lifecycle, storage, memory, take_over, formed);
        inner.tasks.on_own_clock(|| inner.start_tasks(inner.clone().run_startup(bootstrap)));
        Ok(inner)
    }

    /// Runs until the node serves, has failed, or is stopped.
    async fn run_startup(self: Arc<Self>, mut bootstrap: Bootstrap) {
        tokio::select! {
            () = self.tasks.stopping() => {}
            started = self.start_serving(&mut bootstrap) => match started {
                Ok(()) => {
                    tracing::info!("serving");
                    self.lifecycle.advance(Transition::Started);
                }
                Err(error) => {
                    tracing::error!(%error, "fatal error; stopping the node");
                    self.lifecycle.advance(Transition::Failed(error));
                }
            }
        }
        // A stop that came just before `replication` was set has found no Raft to shut down, and waits for its tasks.
        if self.tasks.is_stopping()
            && let Some(replication) = self.replication.get()
        {
            replication.close_writes();
            replication.shut_down_raft().await;
        }
    }

    async fn start_serving(&self, bootstrap: &mut Bootstrap) -> Result<(), Error> {
        let Inner {
            common, tasks, lifecycle, memory, status, telemetry, supervisor, member, take_over, ..
        } = self;
        let config = &common.config;
        bootstrap.check_peer_versions(tasks.blocking()).await?;
        let disk = bootstrap.open_disk()?;
        member.start_discovery().await;
        let restore = Restore {
            disk: disk.clone(),
            peers: common.peers.clone(),
            source: config.restore.clone(),
            membership: config.membership.clone(),
            addresses: config.announce.clone(),
            blocking: tasks.blocking(),
            awaited: config.is_embedded.then(|| tasks.tracker()),
            node: status.clone(),
        };
        bootstrap.finish_take_over(&restore).await?;
        // If a successor replies, the node stops before it serves.
        let (met, opened) =
            tokio::join!(biased; take_over.meet_configured(), bootstrap.open_data_dir(&disk, &restore));
        let (directory, remembered) = opened?;
        restore.finish(&directory).await?;
        let applier = self.new_applier(&directory)?;
        let batcher = applier.batcher.clone();
        let replication = self.start_raft(applier, directory, remembered, disk).await?;
        bootstrap.form_or_wait(replication.raft()).await?;
        let catch_up = CatchUp::new(common, &batcher, tasks, lifecycle, &replication, memory, supervisor);
        tokio::join!(biased; take_over.meet_members(&met), catch_up.run());
        let declared = DeclaredTarget::new(common, &batcher, lifecycle, &replication, telemetry);
        declared.follow(config.declared.clone(), tasks).await;
        Ok(())
    }

    /// Recovers the data, and starts Raft and the tasks that depend on it.
    async fn start_raft(
        &self,
        applier: Applier,
        directory: DataDir,
        remembered: Option<LogId>,
        disk: Arc<dyn Disk>,
    ) -> Result<Arc<Replication>, Error> {
        let Inner { common, tasks, lifecycle, storage, memory, .. } = self;
        let Common { config, shared, peers, .. } = common;
        lifecycle.report_startup("recovering the data".into());
        let (batcher, backlog_bytes) = (applier.batcher.clone(), memory.budget().log_backlog_bytes());
        batcher.set_in_flight_bytes_max(backlog_bytes / 2);
        let tracer = match config.disk {
            Some(_) => None,
            None => {
                let trace = open_trace(disk, lifecycle.clone(), tasks);
                let last = last_index(&directory.log);
                Some(Tracer::start(trace, shared.clone(), &config.data_dir, last).await)
            }
        };
        let components = Components {
            machine: Traced::new(applier, tracer),
            log: directory.log.clone(),
            snapshots: directory.snapshots.clone(),
            transport: peers.transport().clone(),
            executor: config.executor,
            marker: directory.marker.clone(),
            acknowledges_memory: shared.durability.acknowledges_memory.clone(),
            peer_committed: remembered,
            missing: directory.corrupt_tail.as_ref().and_then(|tail| tail.last),
        };
        addresses::seed_transport(&config.membership, peers.transport());
        let options = raft_options(config).with_log_backlog(backlog_bytes);
        let started = tokio::select! {
            biased;
            started = Raft::start(batcher.origin().node, options, components) => started,
            never = log_progress(shared, lifecycle, directory.log.clone()) => match never {},
        };
        // No `.await` from here on: a stop would cancel this task, and nothing would shut Raft down.
        let raft = started.map_err(|error| Error::Raft(Arc::new(error)))?;
        storage.keep_open(directory);
        Ok(self.start_with_raft(raft, batcher))
    }

    /// Returns the state machine of this incarnation, with its batcher.
    fn new_applier(&self, directory: &DataDir) -> Result<Applier, Error> {
        let Common { config, context, shared, peers, blocked, divergence, memory_gate, .. } = &self.common;
        let reclaimer = match config.executor {
            Executor::Thread => {
                Reclaimer::threaded().map_err(|error| Error::system("cannot start a thread", error))?
            }
            Executor::Inline | Executor::Later(_) => Reclaimer::inline(),
        };
        let PeerIdentity { node, incarnation, .. } = peers.transport().identity();
        let (origin, failover_max) = (Origin { node, incarnation }, health::failover_max(config.election));
        Ok(Applier {
            context: context.clone(),
            shared: shared.clone(),
            batcher: Batcher::new(origin, config.limits.clone(), context.clients.clone(), failover_max),
            blocked: blocked.clone(),
            reclaimer,
            memory_gate: memory_gate.clone(),
            divergence: divergence.clone(),
            flush_holds: Some(FlushHolds {
                snapshots: directory.snapshots.clone(),
                period: config.holds.flush,
            }),
            own_level: config.feature_level,
        })
    }
}

/// Binds the peer port, on Raft's runtime.
async fn listen_for_peers(config: &NodeConfig, tasks: &Tasks) -> Result<Transport, Error> {
    let (address, net) = (config.peer_bind.clone(), config.net.clone());
    let options = TransportOptions {
        critical_tasks: tasks.critical().clone(),
        secrets: config.secrets.clone(),
        tls: config.tls.clone(),
        connect_from: config.bind_outgoing,
        frame_bytes_max: config.limits.group_bytes_max + FRAME_OVERHEAD_BYTES,
        ..TransportOptions::default()
    };
    // The server has rejected these settings already, in its own terms.
    if config.is_embedded && binding::is_public(&address) && !options.authenticates_peers() {
        let problem = format!(
            "secret: the peer port {address} is reachable from other hosts, so the nodes must authenticate each other; \
             set a secret or peer TLS"
        );
        return Err(Error::system("invalid setting", io::Error::new(io::ErrorKind::InvalidInput, problem)));
    }
    if !options.authenticates_peers() && !net.tells_users_apart() {
        let setting = if config.is_embedded { "secret" } else { "secret-file" };
        let problem = format!(
            "{setting}: this system does not show which local user connects to the peer port, so the nodes must \
             authenticate each other; set {setting} or peer TLS"
        );
        return Err(Error::system("invalid setting", io::Error::new(io::ErrorKind::InvalidInput, problem)));
    }
    let bound = tasks.spawn_detached(async move {
        let listeners = binding::for_peers(&net, &address).await?;
        Transport::serve(net, listeners, options).map_err(|source| Unbound { address, source })
    });
    let ended = |error: JoinError| Unbound { address: config.peer_bind.clone(), source: error.into() };
    Ok(bound.await.map_err(ended)??)
}

/// Marks the data directory as in use until a graceful shutdown, so that the next start can report where a run died.
fn open_trace(disk: Arc<dyn Disk>, lifecycle: Arc<Lifecycle>, tasks: &Tasks) -> Arc<ApplyTrace> {
    let trace = Arc::new(ApplyTrace::open(disk));
    let (ending, stop) = (trace.clone(), tasks.stop_signal());
    tasks.spawn_tracked(async move {
        stop.cancelled().await;
        if !matches!(*lifecycle.phase(), Phase::Failed(_)) {
            ending.finish();
        }
    });
    trace
}

/// Logs the progress of recovery: loading a snapshot, then applying up to `snapshot_log_bytes` of entries, or more if
/// the last snapshot failed.
async fn log_progress(shared: &SharedState, lifecycle: &Lifecycle, log: Log) -> Infallible {
    loop {
        tokio::time::sleep(PROGRESS_LOG_INTERVAL).await;
        lifecycle.report_startup(match shared.applied() {
            0 => "recovering the data: loading the snapshot".to_owned(),
            applied => format!("recovering the data: applied {applied} of {} log entries", last_index(&log)),
        });
    }
}

fn last_index(log: &Log) -> u64 {
    log.state().last.map_or(0, |last| last.index)
}

fn raft_options(config: &NodeConfig) -> RaftOptions {
    let NodeConfig { settings, holds, .. } = config;
    RaftOptions {
        heartbeat: config.heartbeat,
        // openraft first waits out the leader lease (`election_max`), then a random time between the two.
        election_min: config.election / 2,
        election_max: config.election,
        snapshot_log_bytes: config.snapshot_log_bytes,
        keep_log_bytes: config.log_kept_bytes_max,
        is_archived: holds.is_archived,
        snapshot_bytes_per_second: config.snapshot_send_bytes_per_second,
        settings: settings.clone(),
        ..RaftOptions::default()
    }
}
