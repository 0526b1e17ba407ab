// Uses everything that `Node` offered through `Deref` in 0.4.0, with only the names that an application has.
// `check-releases` compiles it against that release. If it does not compile, restore the item, and do not edit the file.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate::{
    Client, Components, CriticalTasks, Error, Extensions, Gauges, LogStats, NodeId, NodeOptions, NotReady, Phase, admin,
    backup, cluster_log, metrics, retained, session, undo,
};

type Target = <quorate::Node as std::ops::Deref>::Target;

fn target_by_coercion(node: &quorate::Node) -> &Target {
    node
}

fn target_traits(node: &quorate::Node) -> impl Clone + Send + Sync + Unpin + 'static {
    (**node).clone()
}

fn target_as_backend(node: Target) -> session::Session<Target> {
    session::Session::new(Arc::new(node), session::ClientOrigin::default())
}

fn target_start(options: NodeOptions) -> impl Future<Output = Result<Target, Error>> + Send {
    Target::start(options, Components::real())
}

fn target_start_with(options: NodeOptions) -> std::pin::Pin<Box<dyn Future<Output = Result<Target, Error>> + Send>> {
    Target::start_with(options, Components::real(), Extensions::default())
}

fn target_futures_are_send(node: &Target) -> impl Future + Send {
    target_methods(node)
}

async fn target_methods(node: &Target) {
    node.add_report_section("applied", |node: Target, _| Box::pin(async move { node.applied().into() }));
    let _: metrics::Reports<u64> = node.collect_reports::<u64>("applied", ().into(), Duration::ZERO).await;
    let _: bool = node.accept_loss();
    let _: Result<admin::Done, admin::Refusal> = node.admin(admin::Call::Transfer { to: None }).await;
    let _: Result<admin::Done, admin::Refusal> = node.admin_detached(admin::Call::Transfer { to: None }).await;
    let _: () = node.announce_shutdown();
    let _: u64 = node.applied();
    let _: Vec<(String, String)> = node.applied_settings();
    let _: u64 = node.applied_writes();
    let _: bool = node.archive_marker().is_some();
    let _: usize = node.archiver_bytes_max();
    let _: Result<admin::Backup, admin::Refusal> = node.backup().await;
    let _: u8 = node.blocking().run(|| 0_u8).await;
    let _: Client = node.client();
    let _: BTreeMap<u64, i64> = node.clocks_ahead();
    let _: metrics::Reports<metrics::NodeMetrics> = node.cluster_metrics().await;
    let _: i64 = node.cluster_time_ms();
    let _: Vec<(u64, u16)> = node.cluster_tls_ports().await;
    let _: BTreeMap<String, u64> = node.connections_by_source();
    let _: Box<dyn Send> = node.count_archiver_bytes(0_usize);
    let _: &CriticalTasks = node.critical_tasks();
    let _: Vec<(&'static str, &'static str)> = node.declared_file_problems();
    let _: Vec<(&'static str, bool)> = node.declared_files_in_sync();
    let _: Option<(u64, u64)> = node.digest();
    let _: () = node.drain().await;
    let _: bool = node.draining();
    let _: bool = node.drops_large_packets(0_u64).await;
    let _: admin::Durability = node.durability();
    let _: u64 = node.evicted_without_ttl().keys;
    let _: Result<cluster_log::SnapshotFile, admin::Refusal> = node.find_snapshot(String::new()).await;
    let _: u64 = node.group_backlogs().await[0].pending;
    let _: u64 = node.host_pressure().swapped_bytes;
    let _: u64 = node.hot_keys().per_second;
    let _: Option<NodeId> = node.id();
    let _: Vec<(&str, u64)> = node.incidents().into_iter().map(|(kind, all)| (kind.name(), all.total)).collect();
    let _: bool = node.is_limited_by_capacity();
    let _: () = node.kill().await;
    let _: Option<retained::LogId> = node.last_applied();
    let _: Option<retained::LogId> = node.last_committed();
    let _: BTreeMap<u64, u64> = node.leader_priorities();
    let _: Option<bool> = node.leadership().map(|receiver| receiver.borrow().leader_is_me);
    let _: Option<backup::Lineage> = node.lineage();
    let _: Result<bytes::Bytes, admin::Refusal> = node.log_entries(0_u64).await;
    let _: Result<cluster_log::LogRange, admin::Refusal> = node.log_range().await;
    let _: LogStats = node.log_stats();
    node.measure_memory_by(|| Some(0_u64));
    let _: metrics::NodeMetrics = node.metrics();
    let _: () = node.notify_peers_of_shutdown().await;
    node.observe_batches(|_: u64, _: (u64, u64), _: u64| ());
    node.observe_entries(|_: retained::LogId, _: Option<Vec<u64>>| ());
    let _: Result<backup::BackupFile, admin::Refusal> = node.open_backup("");
    let _: std::net::SocketAddr = node.peer_addr();
    let _: tokio::sync::watch::Receiver<Phase> = node.phase();
    let _: Gauges = node.pipeline_gauges();
    let _: Result<Vec<retained::Entry>, admin::Refusal> = node.read_log(0_u64..1, 0_usize);
    let _: Result<(), NotReady> = node.readiness();
    let _: admin::NodeReport = node.report();
    let _: () = node.request_state_check();
    let _: BTreeSet<u64> = node.restarting_members();
    let _: Result<undo::RestoreOutcome, admin::Refusal> = node.restore_keys(Vec::<undo::KeyRestore>::new()).await;
    let _: Result<retained::Retained, admin::Refusal> = node.retained();
    let _: Result<(), Error> = node.retire_data();
    let _: Result<(), Error> = node.serving().await;
    let _: () = node.set_unarchived(0_u64);
    let _: metrics::SlowRequests = node.slow_requests().await;
    let _: Vec<(u64, u64)> = node.state_digests();
    let _: admin::ClusterStatus = node.status().await;
    let _: () = node.stop().await;
    let _: Result<backup::BackupStream, admin::Refusal> = node.stream_backup().await;
    let _: Result<(), admin::Refusal> = node.sync_applied().await;
    let _: BTreeMap<String, u64> = node.unknown_commands();
    let _: u64 = node.unread_output(0_usize)[0].bytes;
}

/// These types had no name in the library, but were reachable through public fields.
fn reachable_stalls(context: &quorate::session::ServerContext, client: &quorate::session::ConnectedClient) {
    let start: Option<tokio::time::Instant> = context.stalls.recent();
    client.presence.note_stall(start.unwrap());
    client.presence.note_left();
}
