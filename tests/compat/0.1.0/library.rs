//! What programs that embed Quorate use: every public item of the library, one a line, with its types.
//!
//! Written by `tests/promises/renew`, and compiled with the tests of the library. If a line does not compile, programs that
//! use its item would stop working: put the item back. New items are free.

#![expect(dead_code, reason = "that it compiles is the test")]
#![expect(clippy::multiple_bound_locations, clippy::needless_lifetimes, reason = "signatures as rustdoc tells them")]

use bytes::Bytes;
use quorate_commands::Command;
use quorate_commands::Lookups;
use quorate_commands::State;
use quorate_commands::Ticket;
use quorate_commands::Unblock;
use quorate_commands::User;
use quorate_commands::Users;
use quorate_commands::settings::OutputLimit;
use quorate_commands::settings::Settings;
use quorate_keyspace::DbIndex;
use quorate_keyspace::Millis;
use quorate_keyspace::Version;
use quorate_raft::Net;
use quorate_resp::Limits;
use quorate_resp::Protocol;
use quorate_resp::ProtocolError;
use quorate_resp::Request;
use quorate_resp::Value;
use quorate_storage::Disk;
use quorate_storage::Executor;
use quorate_storage::LogId;
use quorate_storage::NodeId;
use quorate_tls::Peers;
use serde::Deserialize;
use serde::Serialize;
use std::collections::BTreeMap;
use std::collections::VecDeque;
use std::fmt::Debug;
use std::fmt::Display;
use std::net::IpAddr;
use std::net::SocketAddr;
use std::ops::Deref;
use std::path::Path;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;
use tokio::sync::oneshot::Sender;
use tokio::sync::watch::Receiver;
use tokio_util::sync::WaitForCancellationFuture;

fn type_client() where quorate::Client: Clone + Debug + Send + Sync {}
fn call_client_transaction<C: Send + Sync, A: Send + Sync>(this: &quorate::Client, commands: C) -> impl Future<Output = Result<Vec<Value>, quorate::ClientError>> + Send where C: IntoIterator<Item: IntoIterator<Item = A>>, A: AsRef<[u8]> { quorate::Client::transaction(this, commands) }
fn call_client_watch<'own, A: AsRef<[u8]> + Send + Sync>(this: &'own quorate::Client, keys: &[A]) -> impl Future<Output = Result<quorate::Watch<'own>, quorate::ClientError>> + Send { quorate::Client::watch(this, keys) }
fn call_client_execute<A: AsRef<[u8]> + Send + Sync>(this: &quorate::Client, args: &[A]) -> impl Future<Output = Result<Value, quorate::ClientError>> + Send { quorate::Client::execute(this, args) }
fn call_client_get(this: &quorate::Client, key: impl AsRef<[u8]> + Send + Sync) -> impl Future<Output = Result<Option<Bytes>, quorate::ClientError>> + Send { quorate::Client::get(this, key) }
fn call_client_set(this: &quorate::Client, key: impl AsRef<[u8]> + Send + Sync, value: impl AsRef<[u8]> + Send + Sync) -> impl Future<Output = Result<(), quorate::ClientError>> + Send { quorate::Client::set(this, key, value) }
fn call_client_set_for(this: &quorate::Client, key: impl AsRef<[u8]> + Send + Sync, value: impl AsRef<[u8]> + Send + Sync, ttl: Duration) -> impl Future<Output = Result<(), quorate::ClientError>> + Send { quorate::Client::set_for(this, key, value, ttl) }
fn call_client_incr(this: &quorate::Client, key: impl AsRef<[u8]> + Send + Sync, by: i64) -> impl Future<Output = Result<i64, quorate::ClientError>> + Send { quorate::Client::incr(this, key, by) }
fn call_client_blpop(this: &quorate::Client, keys: &[impl AsRef<[u8]> + Send + Sync], wait: Option<Duration>) -> impl Future<Output = Result<Option<(Bytes, Bytes)>, quorate::ClientError>> + Send { quorate::Client::blpop(this, keys, wait) }
fn call_client_del(this: &quorate::Client, key: impl AsRef<[u8]> + Send + Sync) -> impl Future<Output = Result<bool, quorate::ClientError>> + Send { quorate::Client::del(this, key) }
fn type_client_error() where quorate::ClientError: Clone + Debug + Display + Eq + PartialEq + Send + Sync + std::error::Error {}
fn build_client_error_reply(v0: String) -> quorate::ClientError { quorate::ClientError::Reply(v0) }
fn build_client_error_unknown() -> quorate::ClientError { quorate::ClientError::Unknown }
fn build_client_error_type(v0: &'static str) -> quorate::ClientError { quorate::ClientError::Type(v0) }
fn call_client_error_had_no_effect(this: &quorate::ClientError) -> bool { quorate::ClientError::had_no_effect(this) }
fn type_components() where quorate::Components: Send + Sync {}
fn field_components_clock(this: &mut quorate::Components) -> &mut Box<dyn quorate::clock::WallClock> { &mut this.clock }
fn field_components_net(this: &mut quorate::Components) -> &mut Arc<dyn Net> { &mut this.net }
fn field_components_disk(this: &mut quorate::Components) -> &mut Option<Arc<dyn Disk>> { &mut this.disk }
fn field_components_executor(this: &mut quorate::Components) -> &mut Executor { &mut this.executor }
fn field_components_seeds(this: &mut quorate::Components) -> &mut Arc<dyn Fn() -> u64 + Send + Sync> { &mut this.seeds }
fn field_components_tls(this: &mut quorate::Components) -> &mut Option<Arc<Peers>> { &mut this.tls }
fn call_components_real() -> quorate::Components { quorate::Components::real() }
fn type_error() where quorate::Error: Clone + Debug + Display + From<Arc<quorate_raft::Error>> + From<Arc<quorate_storage::Error>> + Send + Sync + std::error::Error {}
fn build_error_bind(address: String, source: Arc<std::io::Error>) -> quorate::Error { quorate::Error::Bind { address, source } }
fn build_error_storage(v0: Arc<quorate_storage::Error>) -> quorate::Error { quorate::Error::Storage(v0) }
fn build_error_raft(v0: Arc<quorate_raft::Error>) -> quorate::Error { quorate::Error::Raft(v0) }
fn build_error_diverged(index: u64) -> quorate::Error { quorate::Error::Diverged { index } }
fn build_error_system(what: &'static str, source: Arc<std::io::Error>) -> quorate::Error { quorate::Error::System { what, source } }
fn read_formats() -> &'static [(&'static str, u32)] { &quorate::FORMATS }
fn type_first_password() where quorate::FirstPassword: Clone + Debug + Send + Sync {}
fn call_first_password_new(text: impl Into<String>) -> quorate::FirstPassword { quorate::FirstPassword::new(text) }
fn type_gauges() where quorate::Gauges: Clone + Copy + Debug + Default + Eq + PartialEq + Send + Sync {}
fn field_gauges_waiting(this: &mut quorate::Gauges) -> &mut usize { &mut this.waiting }
fn field_gauges_waiting_bytes(this: &mut quorate::Gauges) -> &mut usize { &mut this.waiting_bytes }
fn field_gauges_open(this: &mut quorate::Gauges) -> &mut usize { &mut this.open }
fn type_limits() where quorate::Limits: Clone + Debug + Default + Send + Sync {}
fn field_limits_batches_in_flight_max(this: &mut quorate::Limits) -> &mut usize { &mut this.batches_in_flight_max }
fn field_limits_batch_bytes_eager(this: &mut quorate::Limits) -> &mut usize { &mut this.batch_bytes_eager }
fn field_limits_batch_bytes_max(this: &mut quorate::Limits) -> &mut usize { &mut this.batch_bytes_max }
fn field_limits_batch_groups_max(this: &mut quorate::Limits) -> &mut usize { &mut this.batch_groups_max }
fn field_limits_waiting_bytes_max(this: &mut quorate::Limits) -> &mut usize { &mut this.waiting_bytes_max }
fn field_limits_group_bytes_max(this: &mut quorate::Limits) -> &mut usize { &mut this.group_bytes_max }
fn field_limits_hold(this: &mut quorate::Limits) -> &mut Duration { &mut this.hold }
fn type_log_engine_kind(this: quorate::LogEngineKind) -> impl Sized { this }
fn type_log_figures() where quorate::LogFigures: Clone + Copy + Debug + Default + Eq + PartialEq + Send + Sync {}
fn field_log_figures_syncs(this: &mut quorate::LogFigures) -> &mut u64 { &mut this.syncs }
fn field_log_figures_groups(this: &mut quorate::LogFigures) -> &mut u64 { &mut this.groups }
fn type_membership() where quorate::Membership: Clone + Debug + Eq + PartialEq + Send + Sync {}
fn build_membership_static(number: u32, peers: BTreeMap<u32, String>) -> quorate::Membership { quorate::Membership::Static { number, peers } }
fn build_membership_join(through: Vec<String>, number: Option<u32>) -> quorate::Membership { quorate::Membership::Join { through, number } }
fn type_node() where quorate::Node: Clone + Send + Sync + quorate::session::Backend {}
fn call_node_backup(this: &quorate::Node) -> impl Future<Output = Result<quorate::admin::Backup, quorate::admin::Refusal>> + Send { quorate::Node::backup(this) }
fn call_node_open_backup(this: &quorate::Node, id: &str) -> Result<quorate::backup::BackupFile, quorate::admin::Refusal> { quorate::Node::open_backup(this, id) }
fn call_node_client(this: &quorate::Node) -> quorate::Client { quorate::Node::client(this) }
fn call_node_start(options: quorate::NodeOptions, components: quorate::Components) -> impl Future<Output = Result<quorate::Node, quorate::Error>> + Send { quorate::Node::start(options, components) }
fn call_node_peer_addr(this: &quorate::Node) -> SocketAddr { quorate::Node::peer_addr(this) }
fn call_node_phase(this: &quorate::Node) -> Receiver<quorate::Phase> { quorate::Node::phase(this) }
fn call_node_serving(this: &quorate::Node) -> impl Future<Output = Result<(), quorate::Error>> + Send { quorate::Node::serving(this) }
fn call_node_id(this: &quorate::Node) -> Option<NodeId> { quorate::Node::id(this) }
fn call_node_measure_memory_by(this: &quorate::Node, ask: impl Fn() -> Option<u64> + Send + Sync + 'static) { quorate::Node::measure_memory_by(this, ask) }
fn call_node_draining(this: &quorate::Node) -> bool { quorate::Node::draining(this) }
fn call_node_report(this: &quorate::Node) -> quorate::admin::NodeReport { quorate::Node::report(this) }
fn call_node_status(this: &quorate::Node) -> impl Future<Output = quorate::admin::ClusterStatus> + Send { quorate::Node::status(this) }
fn call_node_admin(this: &quorate::Node, call: quorate::admin::Call) -> impl Future<Output = Result<quorate::admin::Done, quorate::admin::Refusal>> + Send { quorate::Node::admin(this, call) }
fn call_node_admin_detached(this: &quorate::Node, call: quorate::admin::Call) -> impl Future<Output = Result<quorate::admin::Done, quorate::admin::Refusal>> + Send { quorate::Node::admin_detached(this, call) }
fn call_node_pipeline_gauges(this: &quorate::Node) -> quorate::Gauges { quorate::Node::pipeline_gauges(this) }
fn call_node_log_figures(this: &quorate::Node) -> quorate::LogFigures { quorate::Node::log_figures(this) }
fn call_node_applied_writes(this: &quorate::Node) -> u64 { quorate::Node::applied_writes(this) }
fn call_node_digest(this: &quorate::Node) -> Option<(u64, u64)> { quorate::Node::digest(this) }
fn call_node_last_applied(this: &quorate::Node) -> Option<LogId> { quorate::Node::last_applied(this) }
fn call_node_drain(this: &quorate::Node) -> impl Future<Output = ()> + Send { quorate::Node::drain(this) }
fn call_node_stop(this: &quorate::Node) -> impl Future<Output = ()> + Send { quorate::Node::stop(this) }
fn call_node_kill(this: &quorate::Node) -> impl Future<Output = ()> + Send { quorate::Node::kill(this) }
fn type_node_options() where quorate::NodeOptions: Clone + Debug + Send + Sync {}
fn field_node_options_data_dir(this: &mut quorate::NodeOptions) -> &mut PathBuf { &mut this.data_dir }
fn field_node_options_membership(this: &mut quorate::NodeOptions) -> &mut quorate::Membership { &mut this.membership }
fn field_node_options_peer_bind(this: &mut quorate::NodeOptions) -> &mut String { &mut this.peer_bind }
fn field_node_options_bind_outgoing(this: &mut quorate::NodeOptions) -> &mut Option<IpAddr> { &mut this.bind_outgoing }
fn field_node_options_announce(this: &mut quorate::NodeOptions) -> &mut quorate::admin::Addresses { &mut this.announce }
fn field_node_options_secret(this: &mut quorate::NodeOptions) -> &mut Option<Vec<u8>> { &mut this.secret }
fn field_node_options_first_password(this: &mut quorate::NodeOptions) -> &mut Option<quorate::FirstPassword> { &mut this.first_password }
fn field_node_options_read_mode(this: &mut quorate::NodeOptions) -> &mut quorate::session::ReadMode { &mut this.read_mode }
fn field_node_options_staleness_max(this: &mut quorate::NodeOptions) -> &mut Duration { &mut this.staleness_max }
fn field_node_options_limits(this: &mut quorate::NodeOptions) -> &mut quorate::Limits { &mut this.limits }
fn field_node_options_heartbeat(this: &mut quorate::NodeOptions) -> &mut Duration { &mut this.heartbeat }
fn field_node_options_election(this: &mut quorate::NodeOptions) -> &mut Duration { &mut this.election }
fn field_node_options_log_engine(this: &mut quorate::NodeOptions) -> &mut quorate::LogEngineKind { &mut this.log_engine }
fn field_node_options_segment_bytes(this: &mut quorate::NodeOptions) -> &mut u64 { &mut this.segment_bytes }
fn field_node_options_snapshot_log_bytes(this: &mut quorate::NodeOptions) -> &mut u64 { &mut this.snapshot_log_bytes }
fn field_node_options_log_kept_bytes_max(this: &mut quorate::NodeOptions) -> &mut u64 { &mut this.log_kept_bytes_max }
fn field_node_options_snapshot_send_bytes_per_second(this: &mut quorate::NodeOptions) -> &mut u64 { &mut this.snapshot_send_bytes_per_second }
fn field_node_options_drain_max(this: &mut quorate::NodeOptions) -> &mut Duration { &mut this.drain_max }
fn field_node_options_show_roles(this: &mut quorate::NodeOptions) -> &mut bool { &mut this.show_roles }
fn field_node_options_feature_level(this: &mut quorate::NodeOptions) -> &mut u32 { &mut this.feature_level }
fn field_node_options_settings(this: &mut quorate::NodeOptions) -> &mut Settings { &mut this.settings }
fn field_node_options_config_file(this: &mut quorate::NodeOptions) -> &mut String { &mut this.config_file }
fn call_node_options_new(data_dir: impl Into<PathBuf>, membership: quorate::Membership, peer_bind: impl Into<String>) -> quorate::NodeOptions { quorate::NodeOptions::new(data_dir, membership, peer_bind) }
fn type_phase() where quorate::Phase: Clone + Debug + Send + Sync {}
fn build_phase_starting(v0: String) -> quorate::Phase { quorate::Phase::Starting(v0) }
fn build_phase_serving() -> quorate::Phase { quorate::Phase::Serving }
fn build_phase_removed(index: u64) -> quorate::Phase { quorate::Phase::Removed { index } }
fn build_phase_stopped() -> quorate::Phase { quorate::Phase::Stopped }
fn build_phase_failed(v0: quorate::Error) -> quorate::Phase { quorate::Phase::Failed(v0) }
fn type_watch<'a>(this: quorate::Watch<'a>) -> impl Debug { this }
fn call_watch_execute<A: AsRef<[u8]> + Send + Sync>(this: &mut quorate::Watch<'_>, args: &[A]) -> impl Future<Output = Result<Value, quorate::ClientError>> + Send { <quorate::Watch<'_>>::execute(this, args) }
fn call_watch_commit<C: Send + Sync, A: Send + Sync>(this: quorate::Watch<'_>, commands: C) -> impl Future<Output = Result<Option<Vec<Value>>, quorate::ClientError>> + Send where C: IntoIterator<Item: IntoIterator<Item = A>>, A: AsRef<[u8]> { <quorate::Watch<'_>>::commit(this, commands) }
fn type_admin_addresses() where quorate::admin::Addresses: Clone + Debug + Default + Eq + PartialEq + Send + Serialize + Sync + for<'de> Deserialize<'de> {}
fn field_admin_addresses_peer(this: &mut quorate::admin::Addresses) -> &mut String { &mut this.peer }
fn field_admin_addresses_resp(this: &mut quorate::admin::Addresses) -> &mut String { &mut this.resp }
fn field_admin_addresses_admin(this: &mut quorate::admin::Addresses) -> &mut String { &mut this.admin }
fn field_admin_addresses_sentinel(this: &mut quorate::admin::Addresses) -> &mut String { &mut this.sentinel }
fn type_admin_backup() where quorate::admin::Backup: Clone + Debug + Eq + PartialEq + Send + Serialize + Sync + for<'de> Deserialize<'de> {}
fn field_admin_backup_id(this: &mut quorate::admin::Backup) -> &mut String { &mut this.id }
fn field_admin_backup_index(this: &mut quorate::admin::Backup) -> &mut u64 { &mut this.index }
fn field_admin_backup_time_ms(this: &mut quorate::admin::Backup) -> &mut u64 { &mut this.time_ms }
fn field_admin_backup_bytes(this: &mut quorate::admin::Backup) -> &mut u64 { &mut this.bytes }
fn type_admin_call() where quorate::admin::Call: Clone + Debug + Eq + PartialEq + Send + Serialize + Sync + for<'de> Deserialize<'de> {}
fn build_admin_call_add(number: Option<u32>, addresses: quorate::admin::Addresses) -> quorate::admin::Call { quorate::admin::Call::Add { number, addresses } }
fn build_admin_call_promote(nodes: Vec<u64>, force: bool) -> quorate::admin::Call { quorate::admin::Call::Promote { nodes, force } }
fn build_admin_call_demote(nodes: Vec<u64>, force: bool) -> quorate::admin::Call { quorate::admin::Call::Demote { nodes, force } }
fn build_admin_call_remove(nodes: Vec<u64>, force: bool) -> quorate::admin::Call { quorate::admin::Call::Remove { nodes, force } }
fn build_admin_call_replace(old: u64, new: u64, force: bool) -> quorate::admin::Call { quorate::admin::Call::Replace { old, new, force } }
fn build_admin_call_set_addresses(node: u64, addresses: quorate::admin::Addresses) -> quorate::admin::Call { quorate::admin::Call::SetAddresses { node, addresses } }
fn build_admin_call_transfer(to: Option<u64>) -> quorate::admin::Call { quorate::admin::Call::Transfer { to } }
fn build_admin_call_snapshot(node: Option<u64>) -> quorate::admin::Call { quorate::admin::Call::Snapshot { node } }
fn build_admin_call_drain(node: u64, on: bool) -> quorate::admin::Call { quorate::admin::Call::Drain { node, on } }
fn type_admin_cluster_status() where quorate::admin::ClusterStatus: Clone + Debug + Send + Serialize + Sync + for<'de> Deserialize<'de> {}
fn field_admin_cluster_status_cluster(this: &mut quorate::admin::ClusterStatus) -> &mut String { &mut this.cluster }
fn field_admin_cluster_status_answered_by(this: &mut quorate::admin::ClusterStatus) -> &mut u64 { &mut this.answered_by }
fn field_admin_cluster_status_term(this: &mut quorate::admin::ClusterStatus) -> &mut u64 { &mut this.term }
fn field_admin_cluster_status_leader(this: &mut quorate::admin::ClusterStatus) -> &mut Option<u64> { &mut this.leader }
fn field_admin_cluster_status_committed(this: &mut quorate::admin::ClusterStatus) -> &mut u64 { &mut this.committed }
fn field_admin_cluster_status_quorum(this: &mut quorate::admin::ClusterStatus) -> &mut bool { &mut this.quorum }
fn field_admin_cluster_status_joint(this: &mut quorate::admin::ClusterStatus) -> &mut bool { &mut this.joint }
fn field_admin_cluster_status_feature_level(this: &mut quorate::admin::ClusterStatus) -> &mut u32 { &mut this.feature_level }
fn field_admin_cluster_status_nodes(this: &mut quorate::admin::ClusterStatus) -> &mut BTreeMap<u64, quorate::admin::NodeStatus> { &mut this.nodes }
fn type_admin_done() where quorate::admin::Done: Clone + Debug + Eq + PartialEq + Send + Serialize + Sync + for<'de> Deserialize<'de> {}
fn field_admin_done_changed(this: &mut quorate::admin::Done) -> &mut bool { &mut this.changed }
fn field_admin_done_message(this: &mut quorate::admin::Done) -> &mut String { &mut this.message }
fn field_admin_done_nodes(this: &mut quorate::admin::Done) -> &mut Vec<u64> { &mut this.nodes }
fn type_admin_node_report() where quorate::admin::NodeReport: Clone + Debug + Send + Serialize + Sync + for<'de> Deserialize<'de> {}
fn field_admin_node_report_version(this: &mut quorate::admin::NodeReport) -> &mut String { &mut this.version }
fn field_admin_node_report_uptime_seconds(this: &mut quorate::admin::NodeReport) -> &mut u64 { &mut this.uptime_seconds }
fn field_admin_node_report_incarnation(this: &mut quorate::admin::NodeReport) -> &mut u64 { &mut this.incarnation }
fn field_admin_node_report_term(this: &mut quorate::admin::NodeReport) -> &mut u64 { &mut this.term }
fn field_admin_node_report_leader(this: &mut quorate::admin::NodeReport) -> &mut Option<u64> { &mut this.leader }
fn field_admin_node_report_last_log(this: &mut quorate::admin::NodeReport) -> &mut u64 { &mut this.last_log }
fn field_admin_node_report_applied(this: &mut quorate::admin::NodeReport) -> &mut u64 { &mut this.applied }
fn field_admin_node_report_snapshot(this: &mut quorate::admin::NodeReport) -> &mut u64 { &mut this.snapshot }
fn field_admin_node_report_first_log(this: &mut quorate::admin::NodeReport) -> &mut u64 { &mut this.first_log }
fn field_admin_node_report_log_bytes(this: &mut quorate::admin::NodeReport) -> &mut u64 { &mut this.log_bytes }
fn field_admin_node_report_keys(this: &mut quorate::admin::NodeReport) -> &mut u64 { &mut this.keys }
fn field_admin_node_report_memory_bytes(this: &mut quorate::admin::NodeReport) -> &mut u64 { &mut this.memory_bytes }
fn field_admin_node_report_clients(this: &mut quorate::admin::NodeReport) -> &mut u64 { &mut this.clients }
fn field_admin_node_report_ready(this: &mut quorate::admin::NodeReport) -> &mut bool { &mut this.ready }
fn field_admin_node_report_trouble(this: &mut quorate::admin::NodeReport) -> &mut String { &mut this.trouble }
fn field_admin_node_report_draining(this: &mut quorate::admin::NodeReport) -> &mut bool { &mut this.draining }
fn field_admin_node_report_feature_level(this: &mut quorate::admin::NodeReport) -> &mut u32 { &mut this.feature_level }
fn field_admin_node_report_pid(this: &mut quorate::admin::NodeReport) -> &mut u32 { &mut this.pid }
fn type_admin_node_status() where quorate::admin::NodeStatus: Clone + Debug + Send + Serialize + Sync + for<'de> Deserialize<'de> {}
fn field_admin_node_status_id(this: &mut quorate::admin::NodeStatus) -> &mut u64 { &mut this.id }
fn field_admin_node_status_number(this: &mut quorate::admin::NodeStatus) -> &mut u32 { &mut this.number }
fn field_admin_node_status_role(this: &mut quorate::admin::NodeStatus) -> &mut quorate::admin::Role { &mut this.role }
fn field_admin_node_status_voter(this: &mut quorate::admin::NodeStatus) -> &mut bool { &mut this.voter }
fn field_admin_node_status_alive(this: &mut quorate::admin::NodeStatus) -> &mut bool { &mut this.alive }
fn field_admin_node_status_addresses(this: &mut quorate::admin::NodeStatus) -> &mut quorate::admin::Addresses { &mut this.addresses }
fn field_admin_node_status_report(this: &mut quorate::admin::NodeStatus) -> &mut Option<quorate::admin::NodeReport> { &mut this.report }
fn field_admin_node_status_trouble(this: &mut quorate::admin::NodeStatus) -> &mut String { &mut this.trouble }
fn type_admin_refusal() where quorate::admin::Refusal: Clone + Debug + Display + Eq + PartialEq + Send + Serialize + Sync + for<'de> Deserialize<'de> + std::error::Error {}
fn field_admin_refusal_kind(this: &mut quorate::admin::Refusal) -> &mut quorate::admin::RefusalKind { &mut this.kind }
fn field_admin_refusal_detail(this: &mut quorate::admin::Refusal) -> &mut String { &mut this.detail }
fn type_admin_refusal_kind() where quorate::admin::RefusalKind: Clone + Copy + Debug + Eq + PartialEq + Send + Serialize + Sync + for<'de> Deserialize<'de> {}
fn build_admin_refusal_kind_invalid() -> quorate::admin::RefusalKind { quorate::admin::RefusalKind::Invalid }
fn build_admin_refusal_kind_not_found() -> quorate::admin::RefusalKind { quorate::admin::RefusalKind::NotFound }
fn build_admin_refusal_kind_unsafe() -> quorate::admin::RefusalKind { quorate::admin::RefusalKind::Unsafe }
fn build_admin_refusal_kind_busy() -> quorate::admin::RefusalKind { quorate::admin::RefusalKind::Busy }
fn build_admin_refusal_kind_unavailable() -> quorate::admin::RefusalKind { quorate::admin::RefusalKind::Unavailable }
fn build_admin_refusal_kind_timeout() -> quorate::admin::RefusalKind { quorate::admin::RefusalKind::Timeout }
fn build_admin_refusal_kind_internal() -> quorate::admin::RefusalKind { quorate::admin::RefusalKind::Internal }
fn type_admin_role() where quorate::admin::Role: Clone + Copy + Debug + Eq + PartialEq + Send + Serialize + Sync + for<'de> Deserialize<'de> {}
fn build_admin_role_leader() -> quorate::admin::Role { quorate::admin::Role::Leader }
fn build_admin_role_follower() -> quorate::admin::Role { quorate::admin::Role::Follower }
fn build_admin_role_candidate() -> quorate::admin::Role { quorate::admin::Role::Candidate }
fn build_admin_role_learner() -> quorate::admin::Role { quorate::admin::Role::Learner }
fn build_admin_role_outsider() -> quorate::admin::Role { quorate::admin::Role::Outsider }
fn type_backup_backup_error() where quorate::backup::BackupError: Debug + Display + From<quorate_storage::Error> + Send + Sync + std::error::Error {}
fn build_backup_backup_error_storage(v0: quorate_storage::Error) -> quorate::backup::BackupError { quorate::backup::BackupError::Storage(v0) }
fn build_backup_backup_error_state(file: String, reason: String) -> quorate::backup::BackupError { quorate::backup::BackupError::State { file, reason } }
fn build_backup_backup_error_not_empty(v0: PathBuf) -> quorate::backup::BackupError { quorate::backup::BackupError::NotEmpty(v0) }
fn build_backup_backup_error_not_a_peer(v0: u32) -> quorate::backup::BackupError { quorate::backup::BackupError::NotAPeer(v0) }
fn build_backup_backup_error_other_cluster(given: String) -> quorate::backup::BackupError { quorate::backup::BackupError::OtherCluster { given } }
fn type_backup_backup_file() where quorate::backup::BackupFile: Send + Sync {}
fn call_backup_backup_file_bytes(this: &quorate::backup::BackupFile) -> u64 { quorate::backup::BackupFile::bytes(this) }
fn call_backup_backup_file_read_at(this: &quorate::backup::BackupFile, offset: u64, bytes_max: usize) -> std::io::Result<Bytes> { quorate::backup::BackupFile::read_at(this, offset, bytes_max) }
fn type_backup_contents() where quorate::backup::Contents: Clone + Debug + Eq + PartialEq + Send + Sync {}
fn field_backup_contents_id(this: &mut quorate::backup::Contents) -> &mut String { &mut this.id }
fn field_backup_contents_index(this: &mut quorate::backup::Contents) -> &mut u64 { &mut this.index }
fn field_backup_contents_time_ms(this: &mut quorate::backup::Contents) -> &mut u64 { &mut this.time_ms }
fn field_backup_contents_bytes(this: &mut quorate::backup::Contents) -> &mut u64 { &mut this.bytes }
fn field_backup_contents_state(this: &mut quorate::backup::Contents) -> &mut Option<quorate::backup::Counts> { &mut this.state }
fn type_backup_counts() where quorate::backup::Counts: Clone + Copy + Debug + Eq + PartialEq + Send + Sync {}
fn field_backup_counts_keys(this: &mut quorate::backup::Counts) -> &mut u64 { &mut this.keys }
fn field_backup_counts_users(this: &mut quorate::backup::Counts) -> &mut u64 { &mut this.users }
fn type_backup_restore() where quorate::backup::Restore: Clone + Debug + Send + Sync {}
fn field_backup_restore_data_dir(this: &mut quorate::backup::Restore) -> &mut PathBuf { &mut this.data_dir }
fn field_backup_restore_number(this: &mut quorate::backup::Restore) -> &mut u32 { &mut this.number }
fn field_backup_restore_peers(this: &mut quorate::backup::Restore) -> &mut BTreeMap<u32, String> { &mut this.peers }
fn field_backup_restore_cluster(this: &mut quorate::backup::Restore) -> &mut Option<u128> { &mut this.cluster }
fn field_backup_restore_users(this: &mut quorate::backup::Restore) -> &mut bool { &mut this.users }
fn field_backup_restore_settings(this: &mut quorate::backup::Restore) -> &mut bool { &mut this.settings }
fn field_backup_restore_log_engine(this: &mut quorate::backup::Restore) -> &mut quorate::LogEngineKind { &mut this.log_engine }
fn field_backup_restore_segment_bytes(this: &mut quorate::backup::Restore) -> &mut u64 { &mut this.segment_bytes }
fn call_backup_restore_from_file(this: &quorate::backup::Restore, file: &Path) -> Result<quorate::backup::Restored, quorate::backup::BackupError> { quorate::backup::Restore::from_file(this, file) }
fn type_backup_restored() where quorate::backup::Restored: Clone + Debug + Eq + PartialEq + Send + Sync {}
fn field_backup_restored_cluster(this: &mut quorate::backup::Restored) -> &mut u128 { &mut this.cluster }
fn field_backup_restored_contents(this: &mut quorate::backup::Restored) -> &mut quorate::backup::Contents { &mut this.contents }
fn call_backup_verify(file: &Path, checksums_only: bool) -> Result<quorate::backup::Contents, quorate::backup::BackupError> { quorate::backup::verify(file, checksums_only) }
fn read_clock_grant() -> Duration { quorate::clock::GRANT }
fn type_clock_leader_clock() where quorate::clock::LeaderClock: Debug + Send + Sync {}
fn call_clock_leader_clock_new(applied: Millis) -> quorate::clock::LeaderClock { quorate::clock::LeaderClock::new(applied) }
fn call_clock_leader_clock_stamp(this: &mut quorate::clock::LeaderClock, now: Option<Millis>) -> Millis { quorate::clock::LeaderClock::stamp(this, now) }
fn call_clock_leader_clock_barrier(this: &mut quorate::clock::LeaderClock, now: Option<Millis>, applied: Millis) -> Millis { quorate::clock::LeaderClock::barrier(this, now, applied) }
fn type_clock_shared_clock() where quorate::clock::SharedClock: Send + Sync {}
fn call_clock_shared_clock_new(wall: Box<dyn quorate::clock::WallClock>) -> quorate::clock::SharedClock { quorate::clock::SharedClock::new(wall) }
fn call_clock_shared_clock_wall(this: &quorate::clock::SharedClock) -> Millis { quorate::clock::SharedClock::wall(this) }
fn call_clock_shared_clock_sample(this: &quorate::clock::SharedClock, node: NodeId, said: Millis, round_trip: Duration) { quorate::clock::SharedClock::sample(this, node, said, round_trip) }
fn call_clock_shared_clock_sampled(this: &quorate::clock::SharedClock) -> usize { quorate::clock::SharedClock::sampled(this) }
fn call_clock_shared_clock_now(this: &quorate::clock::SharedClock) -> Millis { quorate::clock::SharedClock::now(this) }
fn type_clock_system_clock() where quorate::clock::SystemClock: Clone + Copy + Debug + Default + Send + Sync + quorate::clock::WallClock {}
fn implement_clock_wall_clock() { struct Own; impl quorate::clock::WallClock for Own { fn now(&self) -> Millis { unreachable!() } } }
fn type_group_act() where quorate::group::Act: Debug + Send + Sync {}
fn type_group_failure() where quorate::group::Failure: Clone + Debug + Display + Eq + PartialEq + Send + Sync + std::error::Error {}
fn build_group_failure_refused(v0: String) -> quorate::group::Failure { quorate::group::Failure::Refused(v0) }
fn build_group_failure_unknown() -> quorate::group::Failure { quorate::group::Failure::Unknown }
fn type_group_group() where quorate::group::Group: Debug + From<Vec<quorate::group::Slot>> + Send + Sync {}
fn field_group_group_client(this: &mut quorate::group::Group) -> &mut Option<Arc<quorate::session::Client>> { &mut this.client }
fn field_group_group_slots(this: &mut quorate::group::Group) -> &mut Vec<quorate::group::Slot> { &mut this.slots }
fn call_group_group_of(client: Arc<quorate::session::Client>, slots: Vec<quorate::group::Slot>) -> quorate::group::Group { quorate::group::Group::of(client, slots) }
fn type_group_queued() where quorate::group::Queued: Debug + Send + Sync {}
fn field_group_queued_db(this: &mut quorate::group::Queued) -> &mut DbIndex { &mut this.db }
fn field_group_queued_command(this: &mut quorate::group::Queued) -> &mut &'static Command { &mut this.command }
fn field_group_queued_request(this: &mut quorate::group::Queued) -> &mut Request { &mut this.request }
fn field_group_queued_protocol(this: &mut quorate::group::Queued) -> &mut Protocol { &mut this.protocol }
fn type_group_seat() where quorate::group::Seat: Debug + Send + Sync {}
fn field_group_seat_deadline(this: &mut quorate::group::Seat) -> &mut Option<Option<Millis>> { &mut this.deadline }
fn field_group_seat_client(this: &mut quorate::group::Seat) -> &mut Arc<quorate::session::Client> { &mut this.client }
fn field_group_seat_wake(this: &mut quorate::group::Seat) -> &mut Sender<quorate::group::Wake> { &mut this.wake }
fn type_group_slot() where quorate::group::Slot: Debug + Send + Sync {}
fn build_group_slot_write(db: DbIndex, command: &'static Command, request: Request, style: quorate::group::Style, caller: Option<Arc<User>>) -> quorate::group::Slot { quorate::group::Slot::Write { db, command, request, style, caller } }
fn build_group_slot_wait(db: DbIndex, command: &'static Command, request: Request, style: quorate::group::Style, seat: quorate::group::Seat) -> quorate::group::Slot { quorate::group::Slot::Wait { db, command, request, style, seat } }
fn build_group_slot_unblock(ticket: Ticket, how: Unblock, style: quorate::group::Style) -> quorate::group::Slot { quorate::group::Slot::Unblock { ticket, how, style } }
fn build_group_slot_read(db: DbIndex, command: &'static Command, request: Request, style: quorate::group::Style, caller: Option<Arc<User>>) -> quorate::group::Slot { quorate::group::Slot::Read { db, command, request, style, caller } }
fn build_group_slot_transaction(v0: Box<quorate::group::Transaction>) -> quorate::group::Slot { quorate::group::Slot::Transaction(v0) }
fn build_group_slot_ready(v0: Bytes) -> quorate::group::Slot { quorate::group::Slot::Ready(v0) }
fn type_group_style() where quorate::group::Style: Clone + Copy + Debug + Eq + PartialEq + Send + Sync {}
fn field_group_style_protocol(this: &mut quorate::group::Style) -> &mut Protocol { &mut this.protocol }
fn field_group_style_silent(this: &mut quorate::group::Style) -> &mut bool { &mut this.silent }
fn type_group_transaction() where quorate::group::Transaction: Debug + Send + Sync {}
fn field_group_transaction_command(this: &mut quorate::group::Transaction) -> &mut &'static Command { &mut this.command }
fn field_group_transaction_watched(this: &mut quorate::group::Transaction) -> &mut Vec<quorate::group::Watched> { &mut this.watched }
fn field_group_transaction_commands(this: &mut quorate::group::Transaction) -> &mut Vec<quorate::group::Queued> { &mut this.commands }
fn field_group_transaction_elements(this: &mut quorate::group::Transaction) -> &mut usize { &mut this.elements }
fn field_group_transaction_style(this: &mut quorate::group::Transaction) -> &mut quorate::group::Style { &mut this.style }
fn field_group_transaction_caller(this: &mut quorate::group::Transaction) -> &mut Option<Arc<User>> { &mut this.caller }
fn call_group_transaction_writes(this: &quorate::group::Transaction) -> bool { quorate::group::Transaction::writes(this) }
fn type_group_wake() where quorate::group::Wake: Clone + Debug + Eq + PartialEq + Send + Sync {}
fn build_group_wake_reply(reply: Bytes, is_marked: bool) -> quorate::group::Wake { quorate::group::Wake::Reply { reply, is_marked } }
fn build_group_wake_lost(deadline: Option<Millis>) -> quorate::group::Wake { quorate::group::Wake::Lost { deadline } }
fn build_group_wake_unknown() -> quorate::group::Wake { quorate::group::Wake::Unknown }
fn type_group_watched() where quorate::group::Watched: Clone + Debug + Eq + PartialEq + Send + Sync {}
fn field_group_watched_db(this: &mut quorate::group::Watched) -> &mut DbIndex { &mut this.db }
fn field_group_watched_key(this: &mut quorate::group::Watched) -> &mut Bytes { &mut this.key }
fn field_group_watched_version(this: &mut quorate::group::Watched) -> &mut Version { &mut this.version }
fn read_level_level() -> u32 { quorate::level::LEVEL }
fn type_session_admission() where quorate::session::Admission: Clone + Copy + Debug + Default + Eq + PartialEq + Send + Sync {}
fn build_session_admission_open() -> quorate::session::Admission { quorate::session::Admission::Open }
fn build_session_admission_loading() -> quorate::session::Admission { quorate::session::Admission::Loading }
fn build_session_admission_unled() -> quorate::session::Admission { quorate::session::Admission::Unled }
fn build_session_admission_removed() -> quorate::session::Admission { quorate::session::Admission::Removed }
fn build_session_admission_out_of_memory() -> quorate::session::Admission { quorate::session::Admission::OutOfMemory }
fn build_session_admission_draining() -> quorate::session::Admission { quorate::session::Admission::Draining }
fn call_session_admission_is_unsettled(this: quorate::session::Admission) -> bool { quorate::session::Admission::is_unsettled(this) }
fn call_session_admission_refusal(this: quorate::session::Admission) -> Option<&'static str> { quorate::session::Admission::refusal(this) }
fn implement_session_backend() { struct Own; impl quorate::session::Backend for Own { fn write(&self, _v1: quorate::group::Group) -> impl Future<Output = Result<Bytes, quorate::group::Failure>> + Send { std::future::pending() } fn barrier(&self, _v1: quorate::session::ReadMode) -> impl Future<Output = Result<Millis, quorate::group::Failure>> + Send { std::future::pending() } fn abandon(&self, _v1: Ticket) { unreachable!() } fn dismiss(&self) { unreachable!() } fn wait_for<'a>(&self, _v1: DbIndex, _v2: impl Iterator<Item = &'a [u8]>) -> quorate::session::Reader { unreachable!() } fn is_stopping(&self) -> bool { unreachable!() } fn read_mode(&self) -> quorate::session::ReadMode { unreachable!() } fn with_state<R>(&self, _v1: impl FnOnce(&State) -> R) -> R { unreachable!() } fn front(&self) -> &quorate::session::Front { unreachable!() } fn admission(&self) -> quorate::session::Admission { unreachable!() } fn snapshot(&self) -> impl Future<Output = Result<(), String>> + Send { std::future::pending() } fn durable(&self, _v1: bool, _v2: usize, _v3: Option<tokio::time::Instant>) -> impl Future<Output = (bool, usize)> + Send { std::future::pending() } fn shutdown(&self) { unreachable!() } fn facts(&self) -> quorate::session::NodeFacts { unreachable!() } } }
fn type_session_client() where quorate::session::Client: Debug + Send + Sync {}
fn field_session_client_id(this: &mut quorate::session::Client) -> &mut u64 { &mut this.id }
fn field_session_client_origin(this: &mut quorate::session::Client) -> &mut quorate::session::ClientOrigin { &mut this.origin }
fn field_session_client_input_ended(this: &mut quorate::session::Client) -> &mut AtomicBool { &mut this.input_ended }
fn field_session_client_input_bytes(this: &mut quorate::session::Client) -> &mut AtomicUsize { &mut this.input_bytes }
fn field_session_client_input_free_bytes(this: &mut quorate::session::Client) -> &mut AtomicUsize { &mut this.input_free_bytes }
fn field_session_client_output_bytes(this: &mut quorate::session::Client) -> &mut AtomicUsize { &mut this.output_bytes }
fn field_session_client_output_pieces(this: &mut quorate::session::Client) -> &mut AtomicUsize { &mut this.output_pieces }
fn field_session_client_room_bytes(this: &mut quorate::session::Client) -> &mut AtomicUsize { &mut this.room_bytes }
fn field_session_client_request_bytes(this: &mut quorate::session::Client) -> &mut AtomicI64 { &mut this.request_bytes }
fn call_session_client_send(this: &quorate::session::Client, mail: Bytes, limits: &quorate::session::OutputLimits) -> bool { quorate::session::Client::send(this, mail, limits) }
fn call_session_client_is_between_replies(this: &quorate::session::Client) -> bool { quorate::session::Client::is_between_replies(this) }
fn call_session_client_take_early_mail(this: &quorate::session::Client) -> Vec<Bytes> { quorate::session::Client::take_early_mail(this) }
fn call_session_client_go_deaf(this: &quorate::session::Client) { quorate::session::Client::go_deaf(this) }
fn call_session_client_has_mail(this: &quorate::session::Client) -> bool { quorate::session::Client::has_mail(this) }
fn call_session_client_mail(this: &quorate::session::Client) -> impl Future<Output = ()> + Send { quorate::session::Client::mail(this) }
fn call_session_client_early_mail(this: &quorate::session::Client) -> impl Future<Output = ()> + Send { quorate::session::Client::early_mail(this) }
fn call_session_client_kill(this: &quorate::session::Client) { quorate::session::Client::kill(this) }
fn call_session_client_user(this: &quorate::session::Client) -> Arc<User> { quorate::session::Client::user(this) }
fn call_session_client_is_killed(this: &quorate::session::Client) -> bool { quorate::session::Client::is_killed(this) }
fn call_session_client_killed<'own>(this: &'own quorate::session::Client) -> WaitForCancellationFuture<'own> { quorate::session::Client::killed(this) }
fn call_session_client_is_subscribed(this: &quorate::session::Client) -> bool { quorate::session::Client::is_subscribed(this) }
fn call_session_client_may_idle(this: &quorate::session::Client) -> bool { quorate::session::Client::may_idle(this) }
fn call_session_client_is_blocked(this: &quorate::session::Client) -> bool { quorate::session::Client::is_blocked(this) }
fn call_session_client_may_be_let_go(this: &quorate::session::Client) -> bool { quorate::session::Client::may_be_let_go(this) }
fn call_session_client_names(this: &quorate::session::Client) -> quorate::session::Names { quorate::session::Client::names(this) }
fn call_session_client_name(this: &quorate::session::Client) -> String { quorate::session::Client::name(this) }
fn call_session_client_age_seconds(this: &quorate::session::Client) -> u64 { quorate::session::Client::age_seconds(this) }
fn call_session_client_idle_seconds(this: &quorate::session::Client) -> u64 { quorate::session::Client::idle_seconds(this) }
fn call_session_client_line<'a>(this: &'a quorate::session::Client, stats: &'a quorate::session::Stats) -> impl Display + 'a { quorate::session::Client::line(this, stats) }
fn type_session_client_origin() where quorate::session::ClientOrigin: Clone + Debug + Default + Send + Sync {}
fn field_session_client_origin_addr(this: &mut quorate::session::ClientOrigin) -> &mut String { &mut this.addr }
fn field_session_client_origin_laddr(this: &mut quorate::session::ClientOrigin) -> &mut String { &mut this.laddr }
fn field_session_client_origin_fd(this: &mut quorate::session::ClientOrigin) -> &mut i32 { &mut this.fd }
fn field_session_client_origin_unix(this: &mut quorate::session::ClientOrigin) -> &mut bool { &mut this.unix }
fn field_session_client_origin_local(this: &mut quorate::session::ClientOrigin) -> &mut bool { &mut this.local }
fn type_session_client_registry() where quorate::session::ClientRegistry: Debug + Default + Send + Sync {}
fn call_session_client_registry_register(this: &Arc<quorate::session::ClientRegistry>, origin: quorate::session::ClientOrigin) -> quorate::session::Registration { quorate::session::ClientRegistry::register(this, origin) }
fn call_session_client_registry_len(this: &quorate::session::ClientRegistry) -> usize { quorate::session::ClientRegistry::len(this) }
fn call_session_client_registry_is_empty(this: &quorate::session::ClientRegistry) -> bool { quorate::session::ClientRegistry::is_empty(this) }
fn call_session_client_registry_get(this: &quorate::session::ClientRegistry, id: u64) -> Option<Arc<quorate::session::Client>> { quorate::session::ClientRegistry::get(this, id) }
fn call_session_client_registry_all(this: &quorate::session::ClientRegistry) -> Vec<Arc<quorate::session::Client>> { quorate::session::ClientRegistry::all(this) }
fn type_session_command_stats() where quorate::session::CommandStats: Debug + Send + Sync {}
fn field_session_command_stats_command(this: &mut quorate::session::CommandStats) -> &mut &'static Command { &mut this.command }
fn field_session_command_stats_calls(this: &mut quorate::session::CommandStats) -> &mut AtomicU64 { &mut this.calls }
fn field_session_command_stats_micros(this: &mut quorate::session::CommandStats) -> &mut AtomicU64 { &mut this.micros }
fn field_session_command_stats_rejected(this: &mut quorate::session::CommandStats) -> &mut AtomicU64 { &mut this.rejected }
fn field_session_command_stats_failed(this: &mut quorate::session::CommandStats) -> &mut AtomicU64 { &mut this.failed }
fn field_session_command_stats_histogram(this: &mut quorate::session::CommandStats) -> &mut [AtomicU64; 32] { &mut this.histogram }
fn call_session_command_stats_histogram(this: &quorate::session::CommandStats) -> [u64; 32] { quorate::session::CommandStats::histogram(this) }
fn type_session_delays() where quorate::session::Delays: Debug + Default + Send + Sync {}
fn type_session_flow() where quorate::session::Flow: Clone + Copy + Debug + Eq + PartialEq + Send + Sync {}
fn build_session_flow_continue() -> quorate::session::Flow { quorate::session::Flow::Continue }
fn build_session_flow_more() -> quorate::session::Flow { quorate::session::Flow::More }
fn build_session_flow_close() -> quorate::session::Flow { quorate::session::Flow::Close }
fn type_session_front() where quorate::session::Front: Debug + Send + Sync {}
fn field_session_front_clients(this: &mut quorate::session::Front) -> &mut Arc<quorate::session::ClientRegistry> { &mut this.clients }
fn field_session_front_stats(this: &mut quorate::session::Front) -> &mut quorate::session::Stats { &mut this.stats }
fn field_session_front_pause(this: &mut quorate::session::Front) -> &mut quorate::session::Pause { &mut this.pause }
fn field_session_front_slowlog(this: &mut quorate::session::Front) -> &mut quorate::session::Slowlog { &mut this.slowlog }
fn field_session_front_delays(this: &mut quorate::session::Front) -> &mut quorate::session::Delays { &mut this.delays }
fn field_session_front_node_settings(this: &mut quorate::session::Front) -> &mut Settings { &mut this.node_settings }
fn field_session_front_started(this: &mut quorate::session::Front) -> &mut std::time::Instant { &mut this.started }
fn call_session_front_new(node_settings: Settings) -> quorate::session::Front { quorate::session::Front::new(node_settings) }
fn call_session_front_refresh(this: &quorate::session::Front, state: &State) { quorate::session::Front::refresh(this, state) }
fn call_session_front_limit_clients(this: &quorate::session::Front, max: usize) { quorate::session::Front::limit_clients(this, max) }
fn call_session_front_clients_max(this: &quorate::session::Front, tunables: &quorate::session::Tunables) -> usize { quorate::session::Front::clients_max(this, tunables) }
fn call_session_front_tunables(this: &quorate::session::Front) -> Arc<quorate::session::Tunables> { quorate::session::Front::tunables(this) }
fn call_session_front_version(this: &quorate::session::Front) -> u64 { quorate::session::Front::version(this) }
fn call_session_front_tick(this: &quorate::session::Front, now: std::time::Instant) { quorate::session::Front::tick(this, now) }
fn call_session_front_output_bytes(this: &quorate::session::Front) -> usize { quorate::session::Front::output_bytes(this) }
fn call_session_front_change_output_bytes(this: &quorate::session::Front, before: usize, after: usize) { quorate::session::Front::change_output_bytes(this, before, after) }
fn call_session_front_carry_messages(this: &quorate::session::Front) -> impl Future<Output = ()> + Send { quorate::session::Front::carry_messages(this) }
fn call_session_front_backlog(this: &quorate::session::Front) -> i32 { quorate::session::Front::backlog(this) }
fn read_session_group_bytes_max() -> usize { quorate::session::GROUP_BYTES_MAX }
fn read_session_group_reads_max() -> usize { quorate::session::GROUP_READS_MAX }
fn read_session_group_requests_max() -> usize { quorate::session::GROUP_REQUESTS_MAX }
fn read_session_histogram_buckets() -> usize { quorate::session::HISTOGRAM_BUCKETS }
fn read_session_mail_bytes_max() -> usize { quorate::session::MAIL_BYTES_MAX }
fn type_session_member_facts() where quorate::session::MemberFacts: Clone + Debug + Default + Send + Sync {}
fn field_session_member_facts_id(this: &mut quorate::session::MemberFacts) -> &mut u64 { &mut this.id }
fn field_session_member_facts_resp(this: &mut quorate::session::MemberFacts) -> &mut String { &mut this.resp }
fn field_session_member_facts_sentinel(this: &mut quorate::session::MemberFacts) -> &mut String { &mut this.sentinel }
fn field_session_member_facts_voter(this: &mut quorate::session::MemberFacts) -> &mut bool { &mut this.voter }
fn field_session_member_facts_alive(this: &mut quorate::session::MemberFacts) -> &mut bool { &mut this.alive }
fn field_session_member_facts_durable(this: &mut quorate::session::MemberFacts) -> &mut Option<u64> { &mut this.durable }
fn type_session_names() where quorate::session::Names: Clone + Debug + Default + Send + Sync {}
fn field_session_names_name(this: &mut quorate::session::Names) -> &mut String { &mut this.name }
fn field_session_names_lib_name(this: &mut quorate::session::Names) -> &mut String { &mut this.lib_name }
fn field_session_names_lib_ver(this: &mut quorate::session::Names) -> &mut String { &mut this.lib_ver }
fn type_session_node_facts() where quorate::session::NodeFacts: Clone + Debug + Default + Send + Sync {}
fn field_session_node_facts_cluster(this: &mut quorate::session::NodeFacts) -> &mut String { &mut this.cluster }
fn field_session_node_facts_node(this: &mut quorate::session::NodeFacts) -> &mut u64 { &mut this.node }
fn field_session_node_facts_run_id(this: &mut quorate::session::NodeFacts) -> &mut String { &mut this.run_id }
fn field_session_node_facts_role(this: &mut quorate::session::NodeFacts) -> &mut Option<quorate::admin::Role> { &mut this.role }
fn field_session_node_facts_show_roles(this: &mut quorate::session::NodeFacts) -> &mut bool { &mut this.show_roles }
fn field_session_node_facts_leader(this: &mut quorate::session::NodeFacts) -> &mut Option<u64> { &mut this.leader }
fn field_session_node_facts_in_touch(this: &mut quorate::session::NodeFacts) -> &mut bool { &mut this.in_touch }
fn field_session_node_facts_term(this: &mut quorate::session::NodeFacts) -> &mut u64 { &mut this.term }
fn field_session_node_facts_members(this: &mut quorate::session::NodeFacts) -> &mut Vec<quorate::session::MemberFacts> { &mut this.members }
fn field_session_node_facts_last_log(this: &mut quorate::session::NodeFacts) -> &mut u64 { &mut this.last_log }
fn field_session_node_facts_first_log(this: &mut quorate::session::NodeFacts) -> &mut u64 { &mut this.first_log }
fn field_session_node_facts_log_bytes(this: &mut quorate::session::NodeFacts) -> &mut u64 { &mut this.log_bytes }
fn field_session_node_facts_committed(this: &mut quorate::session::NodeFacts) -> &mut u64 { &mut this.committed }
fn field_session_node_facts_applied(this: &mut quorate::session::NodeFacts) -> &mut u64 { &mut this.applied }
fn field_session_node_facts_snapshot(this: &mut quorate::session::NodeFacts) -> &mut u64 { &mut this.snapshot }
fn field_session_node_facts_snapshot_unix_seconds(this: &mut quorate::session::NodeFacts) -> &mut u64 { &mut this.snapshot_unix_seconds }
fn field_session_node_facts_snapshot_running(this: &mut quorate::session::NodeFacts) -> &mut bool { &mut this.snapshot_running }
fn field_session_node_facts_snapshot_failed(this: &mut quorate::session::NodeFacts) -> &mut bool { &mut this.snapshot_failed }
fn field_session_node_facts_snapshots(this: &mut quorate::session::NodeFacts) -> &mut u64 { &mut this.snapshots }
fn field_session_node_facts_resp_port(this: &mut quorate::session::NodeFacts) -> &mut u16 { &mut this.resp_port }
fn field_session_node_facts_uptime(this: &mut quorate::session::NodeFacts) -> &mut Duration { &mut this.uptime }
fn field_session_node_facts_config_file(this: &mut quorate::session::NodeFacts) -> &mut String { &mut this.config_file }
fn field_session_node_facts_allocated_bytes(this: &mut quorate::session::NodeFacts) -> &mut Option<u64> { &mut this.allocated_bytes }
fn field_session_node_facts_expired_keys(this: &mut quorate::session::NodeFacts) -> &mut u64 { &mut this.expired_keys }
fn field_session_node_facts_evicted_keys(this: &mut quorate::session::NodeFacts) -> &mut u64 { &mut this.evicted_keys }
fn call_session_node_facts_others<'own>(this: &'own quorate::session::NodeFacts) -> impl Iterator<Item = &'own quorate::session::MemberFacts> { quorate::session::NodeFacts::others(this) }
fn call_session_node_facts_shown_master<'own>(this: &'own quorate::session::NodeFacts) -> Option<&'own quorate::session::MemberFacts> { quorate::session::NodeFacts::shown_master(this) }
fn read_session_output_bytes_pause() -> usize { quorate::session::OUTPUT_BYTES_PAUSE }
fn read_session_output_bytes_uncounted() -> usize { quorate::session::OUTPUT_BYTES_UNCOUNTED }
fn type_session_output_limits() where quorate::session::OutputLimits: Clone + Copy + Debug + Eq + PartialEq + Send + Sync {}
fn call_session_output_limits_of(this: &quorate::session::OutputLimits, client: &quorate::session::Client) -> OutputLimit { quorate::session::OutputLimits::of(this, client) }
fn call_session_output_limits_are_exceeded(this: &quorate::session::OutputLimits, client: &quorate::session::Client, bytes: usize) -> bool { quorate::session::OutputLimits::are_exceeded(this, client, bytes) }
fn type_session_pause() where quorate::session::Pause: Debug + Default + Send + Sync {}
fn call_session_pause_begin(this: &quorate::session::Pause, scope: quorate::session::PauseScope, length: Duration) { quorate::session::Pause::begin(this, scope, length) }
fn call_session_pause_end(this: &quorate::session::Pause) { quorate::session::Pause::end(this) }
fn call_session_pause_holds(this: &quorate::session::Pause, writes: bool) -> bool { quorate::session::Pause::holds(this, writes) }
fn call_session_pause_wait(this: &quorate::session::Pause, writes: bool) -> impl Future<Output = ()> + Send { quorate::session::Pause::wait(this, writes) }
fn type_session_pause_scope() where quorate::session::PauseScope: Clone + Copy + Debug + Eq + Ord + PartialEq + PartialOrd + Send + Sync {}
fn build_session_pause_scope_write() -> quorate::session::PauseScope { quorate::session::PauseScope::Write }
fn build_session_pause_scope_all() -> quorate::session::PauseScope { quorate::session::PauseScope::All }
fn read_session_redis_version() -> &'static str { quorate::session::REDIS_VERSION }
fn type_session_rate() where quorate::session::Rate: Clone + Copy + Debug + Default + PartialEq + Send + Sync {}
fn field_session_rate_commands(this: &mut quorate::session::Rate) -> &mut f64 { &mut this.commands }
fn field_session_rate_input_kib(this: &mut quorate::session::Rate) -> &mut f64 { &mut this.input_kib }
fn field_session_rate_output_kib(this: &mut quorate::session::Rate) -> &mut f64 { &mut this.output_kib }
fn type_session_read_mode() where quorate::session::ReadMode: Clone + Copy + Debug + Default + Eq + PartialEq + Send + Sync {}
fn build_session_read_mode_index() -> quorate::session::ReadMode { quorate::session::ReadMode::Index }
fn build_session_read_mode_lease() -> quorate::session::ReadMode { quorate::session::ReadMode::Lease }
fn build_session_read_mode_local() -> quorate::session::ReadMode { quorate::session::ReadMode::Local }
fn type_session_reader() where quorate::session::Reader: Debug + Send + Sync {}
fn call_session_reader_changed(this: &quorate::session::Reader) -> impl Future<Output = ()> + Send { quorate::session::Reader::changed(this) }
fn type_session_registration() where quorate::session::Registration: Debug + Deref + Send + Sync {}
fn call_session_registration_handle(this: &quorate::session::Registration) -> Arc<quorate::session::Client> { quorate::session::Registration::handle(this) }
fn type_session_session<B: Debug + quorate::session::Backend>(this: quorate::session::Session<B>) -> impl Debug { this }
fn call_session_session_leave<B: quorate::session::Backend>(this: &mut quorate::session::Session<B>) { <quorate::session::Session<B>>::leave(this) }
fn call_session_session_execute<B: quorate::session::Backend + Send + Sync>(this: &mut quorate::session::Session<B>, requests: &mut VecDeque<Request>) -> impl Future<Output = quorate::session::Flow> + Send { <quorate::session::Session<B>>::execute(this, requests) }
fn call_session_session_take_mail<B: quorate::session::Backend>(this: &mut quorate::session::Session<B>) { <quorate::session::Session<B>>::take_mail(this) }
fn call_session_session_new<B: quorate::session::Backend>(backend: Arc<B>, origin: quorate::session::ClientOrigin) -> quorate::session::Session<B> { <quorate::session::Session<B>>::new(backend, origin) }
fn call_session_session_trust<B: quorate::session::Backend>(this: &mut quorate::session::Session<B>) { <quorate::session::Session<B>>::trust(this) }
fn call_session_session_set_read_mode<B: quorate::session::Backend>(this: &mut quorate::session::Session<B>, mode: quorate::session::ReadMode) { <quorate::session::Session<B>>::set_read_mode(this, mode) }
fn call_session_session_client<'own, B: quorate::session::Backend>(this: &'own quorate::session::Session<B>) -> &'own quorate::session::Client { <quorate::session::Session<B>>::client(this) }
fn call_session_session_client_handle<B: quorate::session::Backend>(this: &quorate::session::Session<B>) -> Arc<quorate::session::Client> { <quorate::session::Session<B>>::client_handle(this) }
fn call_session_session_backend<'own, B: quorate::session::Backend>(this: &'own quorate::session::Session<B>) -> &'own Arc<B> { <quorate::session::Session<B>>::backend(this) }
fn call_session_session_tunables<'own, B: quorate::session::Backend>(this: &'own quorate::session::Session<B>) -> &'own quorate::session::Tunables { <quorate::session::Session<B>>::tunables(this) }
fn call_session_session_protocol<B: quorate::session::Backend>(this: &quorate::session::Session<B>) -> Protocol { <quorate::session::Session<B>>::protocol(this) }
fn call_session_session_limits<B: quorate::session::Backend>(this: &quorate::session::Session<B>) -> Limits { <quorate::session::Session<B>>::limits(this) }
fn call_session_session_must_authenticate<B: quorate::session::Backend>(this: &quorate::session::Session<B>) -> bool { <quorate::session::Session<B>>::must_authenticate(this) }
fn call_session_session_protocol_error<B: quorate::session::Backend>(this: &mut quorate::session::Session<B>, error: &ProtocolError) { <quorate::session::Session<B>>::protocol_error(this, error) }
fn call_session_session_refresh<B: quorate::session::Backend>(this: &mut quorate::session::Session<B>) { <quorate::session::Session<B>>::refresh(this) }
fn call_session_session_output_bytes<B: quorate::session::Backend>(this: &quorate::session::Session<B>) -> usize { <quorate::session::Session<B>>::output_bytes(this) }
fn call_session_session_take_output<B: quorate::session::Backend>(this: &mut quorate::session::Session<B>) -> Vec<Bytes> { <quorate::session::Session<B>>::take_output(this) }
fn call_session_session_release<B: quorate::session::Backend>(this: &mut quorate::session::Session<B>) { <quorate::session::Session<B>>::release(this) }
fn call_session_session_room_bytes<B: quorate::session::Backend>(this: &quorate::session::Session<B>) -> usize { <quorate::session::Session<B>>::room_bytes(this) }
fn type_session_slow_entry() where quorate::session::SlowEntry: Clone + Debug + Send + Sync {}
fn field_session_slow_entry_id(this: &mut quorate::session::SlowEntry) -> &mut u64 { &mut this.id }
fn field_session_slow_entry_unix_seconds(this: &mut quorate::session::SlowEntry) -> &mut u64 { &mut this.unix_seconds }
fn field_session_slow_entry_micros(this: &mut quorate::session::SlowEntry) -> &mut u64 { &mut this.micros }
fn field_session_slow_entry_args(this: &mut quorate::session::SlowEntry) -> &mut Vec<Bytes> { &mut this.args }
fn field_session_slow_entry_addr(this: &mut quorate::session::SlowEntry) -> &mut String { &mut this.addr }
fn field_session_slow_entry_name(this: &mut quorate::session::SlowEntry) -> &mut String { &mut this.name }
fn type_session_slowlog() where quorate::session::Slowlog: Debug + Default + Send + Sync {}
fn call_session_slowlog_note<'a>(this: &quorate::session::Slowlog, entries_max: usize, took: Duration, args: impl ExactSizeIterator<Item = &'a [u8]>, addr: &str, name: String) { quorate::session::Slowlog::note(this, entries_max, took, args, addr, name) }
fn call_session_slowlog_newest(this: &quorate::session::Slowlog, count: usize) -> Vec<quorate::session::SlowEntry> { quorate::session::Slowlog::newest(this, count) }
fn call_session_slowlog_len(this: &quorate::session::Slowlog) -> usize { quorate::session::Slowlog::len(this) }
fn call_session_slowlog_is_empty(this: &quorate::session::Slowlog) -> bool { quorate::session::Slowlog::is_empty(this) }
fn call_session_slowlog_reset(this: &quorate::session::Slowlog) { quorate::session::Slowlog::reset(this) }
fn type_session_solo() where quorate::session::Solo: Debug + Default + Send + Sync + quorate::session::Backend {}
fn call_session_solo_new(node_settings: Settings) -> quorate::session::Solo { quorate::session::Solo::new(node_settings) }
fn call_session_solo_rounds(this: &quorate::session::Solo) -> (u64, u64) { quorate::session::Solo::rounds(this) }
fn call_session_solo_fail_next(this: &quorate::session::Solo, failure: quorate::group::Failure) { quorate::session::Solo::fail_next(this, failure) }
fn call_session_solo_hold(this: &quorate::session::Solo) { quorate::session::Solo::hold(this) }
fn call_session_solo_release(this: &quorate::session::Solo) { quorate::session::Solo::release(this) }
fn call_session_solo_set_admission(this: &quorate::session::Solo, admission: quorate::session::Admission) { quorate::session::Solo::set_admission(this, admission) }
fn call_session_solo_set_facts(this: &quorate::session::Solo, facts: quorate::session::NodeFacts) { quorate::session::Solo::set_facts(this, facts) }
fn call_session_solo_tick(this: &quorate::session::Solo) { quorate::session::Solo::tick(this) }
fn call_session_solo_is_stopped(this: &quorate::session::Solo) -> bool { quorate::session::Solo::is_stopped(this) }
fn call_session_solo_configure(this: &quorate::session::Solo, pairs: &[(&str, &str)]) { quorate::session::Solo::configure(this, pairs) }
fn type_session_stats() where quorate::session::Stats: Debug + Default + Send + Sync {}
fn field_session_stats_commands_processed(this: &mut quorate::session::Stats) -> &mut AtomicU64 { &mut this.commands_processed }
fn field_session_stats_connections(this: &mut quorate::session::Stats) -> &mut AtomicU64 { &mut this.connections }
fn field_session_stats_connections_rejected(this: &mut quorate::session::Stats) -> &mut AtomicU64 { &mut this.connections_rejected }
fn field_session_stats_input_bytes(this: &mut quorate::session::Stats) -> &mut AtomicU64 { &mut this.input_bytes }
fn field_session_stats_output_bytes(this: &mut quorate::session::Stats) -> &mut AtomicU64 { &mut this.output_bytes }
fn field_session_stats_reads(this: &mut quorate::session::Stats) -> &mut AtomicU64 { &mut this.reads }
fn field_session_stats_writes(this: &mut quorate::session::Stats) -> &mut AtomicU64 { &mut this.writes }
fn field_session_stats_lookups(this: &mut quorate::session::Stats) -> &mut Lookups { &mut this.lookups }
fn field_session_stats_input_buffer_bytes_peak(this: &mut quorate::session::Stats) -> &mut AtomicU64 { &mut this.input_buffer_bytes_peak }
fn field_session_stats_output_buffer_bytes_peak(this: &mut quorate::session::Stats) -> &mut AtomicU64 { &mut this.output_buffer_bytes_peak }
fn call_session_stats_index(this: &quorate::session::Stats, command: &'static Command) -> quorate::session::StatsIndex { quorate::session::Stats::index(this, command) }
fn call_session_stats_command(this: &quorate::session::Stats, index: quorate::session::StatsIndex) -> &'static Command { quorate::session::Stats::command(this, index) }
fn call_session_stats_called(this: &quorate::session::Stats, index: quorate::session::StatsIndex, took: Duration, failed: bool) { quorate::session::Stats::called(this, index, took, failed) }
fn call_session_stats_rejected(this: &quorate::session::Stats, command: &'static Command) { quorate::session::Stats::rejected(this, command) }
fn call_session_stats_error(this: &quorate::session::Stats, reply: &[u8]) { quorate::session::Stats::error(this, reply) }
fn call_session_stats_used<'own>(this: &'own quorate::session::Stats) -> impl Iterator<Item = &'own quorate::session::CommandStats> { quorate::session::Stats::used(this) }
fn call_session_stats_errors(this: &quorate::session::Stats) -> BTreeMap<String, u64> { quorate::session::Stats::errors(this) }
fn call_session_stats_error_replies(this: &quorate::session::Stats) -> u64 { quorate::session::Stats::error_replies(this) }
fn call_session_stats_reset(this: &quorate::session::Stats) { quorate::session::Stats::reset(this) }
fn call_session_stats_reset_histograms(this: &quorate::session::Stats) { quorate::session::Stats::reset_histograms(this) }
fn call_session_stats_sample(this: &quorate::session::Stats, now: std::time::Instant) { quorate::session::Stats::sample(this, now) }
fn call_session_stats_rate(this: &quorate::session::Stats) -> quorate::session::Rate { quorate::session::Stats::rate(this) }
fn type_session_stats_index() where quorate::session::StatsIndex: Clone + Copy + Debug + Eq + PartialEq + Send + Sync {}
fn read_session_transaction_bytes_max() -> usize { quorate::session::TRANSACTION_BYTES_MAX }
fn type_session_tunables() where quorate::session::Tunables: Clone + Debug + Send + Sync {}
fn field_session_tunables_users(this: &mut quorate::session::Tunables) -> &mut Users { &mut this.users }
fn field_session_tunables_default_is_open(this: &mut quorate::session::Tunables) -> &mut bool { &mut this.default_is_open }
fn field_session_tunables_has_password(this: &mut quorate::session::Tunables) -> &mut bool { &mut this.has_password }
fn field_session_tunables_protected_mode(this: &mut quorate::session::Tunables) -> &mut bool { &mut this.protected_mode }
fn field_session_tunables_idle_max(this: &mut quorate::session::Tunables) -> &mut Option<Duration> { &mut this.idle_max }
fn field_session_tunables_keepalive(this: &mut quorate::session::Tunables) -> &mut Option<Duration> { &mut this.keepalive }
fn field_session_tunables_request_bytes_max(this: &mut quorate::session::Tunables) -> &mut usize { &mut this.request_bytes_max }
fn field_session_tunables_bulk_bytes_max(this: &mut quorate::session::Tunables) -> &mut usize { &mut this.bulk_bytes_max }
fn field_session_tunables_output_limits(this: &mut quorate::session::Tunables) -> &mut quorate::session::OutputLimits { &mut this.output_limits }
fn field_session_tunables_slow(this: &mut quorate::session::Tunables) -> &mut Option<Duration> { &mut this.slow }
fn field_session_tunables_delay_min(this: &mut quorate::session::Tunables) -> &mut Option<Duration> { &mut this.delay_min }
fn field_session_tunables_tracks_latency(this: &mut quorate::session::Tunables) -> &mut bool { &mut this.tracks_latency }
fn field_session_tunables_slow_entries_max(this: &mut quorate::session::Tunables) -> &mut usize { &mut this.slow_entries_max }
fn call_session_tunables_maxmemory(this: &quorate::session::Tunables) -> usize { quorate::session::Tunables::maxmemory(this) }
fn call_session_tunables_maxmemory_policy(this: &quorate::session::Tunables) -> &'static str { quorate::session::Tunables::maxmemory_policy(this) }
