fn traits_backup_backup_file(this: quorate::backup::BackupFile) -> impl Send + Sync + Unpin + std::fmt::Debug { this }
fn traits_backup_backup_stream(this: quorate::backup::BackupStream) -> impl Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe { this }
fn traits_call_error(this: quorate::CallError) -> impl Clone + Eq + From<quorate::ClientError> + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display + std::panic::RefUnwindSafe + std::panic::UnwindSafe { this }
fn call_call_error_code<'this>(v0: &'this quorate::CallError) -> Option<&'this str> { <quorate::CallError>::code(v0) }
fn traits_call_error_kind(this: quorate::CallErrorKind) -> impl Clone + Copy + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::hash::Hash + std::panic::RefUnwindSafe + std::panic::UnwindSafe { this }
fn variants_call_error_kind(this: quorate::CallErrorKind) { match this { quorate::CallErrorKind::Retry => {} quorate::CallErrorKind::Rejected => {} quorate::CallErrorKind::UnknownOutcome => {} quorate::CallErrorKind::HasWritten => {} quorate::CallErrorKind::Conversion => {} quorate::CallErrorKind::LockLost => {} quorate::CallErrorKind::Stopped => {} _ => {} } }
fn call_call_error_kind(v0: &quorate::CallError) -> quorate::CallErrorKind { <quorate::CallError>::kind(v0) }
fn call_client_atomic<T: quorate::FromReply + Send + Sync>(v0: &quorate::Client, v1: impl quorate::ToCommands + Send + Sync) -> impl Future<Output = Result<T, quorate::CallError>> + Send { <quorate::Client>::atomic(v0, v1) }
fn call_client_call<T: quorate::FromReply + Send + Sync>(v0: &quorate::Client, v1: impl quorate::ToArgs + Send + Sync) -> impl Future<Output = Result<T, quorate::CallError>> + Send { <quorate::Client>::call(v0, v1) }
fn traits_client_error(this: quorate::CallError) -> impl From<quorate::ClientError> { this }
fn traits_client_error_1(this: quorate::ClientError) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display + std::panic::RefUnwindSafe + std::panic::UnwindSafe { this }
fn call_client_lead<F: Future + Send + Sync>(v0: &quorate::Client, v1: impl AsRef<[u8]> + Send + Sync, v2: std::time::Duration, v3: impl FnMut(std::sync::Arc<quorate::Lock>) -> F + Send + Sync) -> impl Future<Output = Result<<F as Future>::Output, quorate::CallError>> + Send { <quorate::Client>::lead(v0, v1, v2, v3) }
fn call_client_optimistic<T: Send + Sync, E: Send + Sync, F: Send + Sync>(v0: &quorate::Client, v1: &[impl AsRef<[u8]> + Send + Sync], v2: impl FnMut(quorate::Watch<'static>) -> F + Send + Sync) -> impl Future<Output = Result<T, E>> + Send where E: From<quorate::CallError>, F: Future<Output = Result<Option<T>, E>> { <quorate::Client>::optimistic(v0, v1, v2) }
fn call_client_try_lock(v0: &quorate::Client, v1: impl AsRef<[u8]> + Send + Sync, v2: std::time::Duration) -> impl Future<Output = Result<Option<quorate::Lock>, quorate::CallError>> + Send { <quorate::Client>::try_lock(v0, v1, v2) }
fn traits_components(this: quorate::Components) -> impl Send + Sync + Unpin + std::fmt::Debug { this }
fn traits_from_reply(this: impl quorate::FromReply) -> impl Sized { this }
fn traits_json<T>(this: quorate::Json<T>) -> impl Send where T: Send { this }
fn fields_json<T>(this: quorate::Json<T>) { let quorate::Json(v0) = this; let v0: T = v0; let _ = quorate::Json(v0); }
fn traits_json_10<T: serde::Serialize>(this: quorate::Json<T>) -> impl quorate::ToArgs { this }
fn traits_json_11<T: serde::de::DeserializeOwned>(this: quorate::Json<T>) -> impl quorate::FromReply { this }
fn traits_json_12<T: std::fmt::Debug>(this: quorate::Json<T>) -> impl std::fmt::Debug { this }
fn traits_json_1<T>(this: quorate::Json<T>) -> impl Sync where T: Sync { this }
fn traits_json_2<T>(this: quorate::Json<T>) -> impl Unpin where T: Unpin { this }
fn traits_json_3<T>(this: quorate::Json<T>) -> impl std::panic::RefUnwindSafe where T: std::panic::RefUnwindSafe { this }
fn traits_json_4<T>(this: quorate::Json<T>) -> impl std::panic::UnwindSafe where T: std::panic::UnwindSafe { this }
fn traits_json_5<T: Clone>(this: quorate::Json<T>) -> impl Clone { this }
fn traits_json_6<T: Copy>(this: quorate::Json<T>) -> impl Copy { this }
fn traits_json_7<T: Default>(this: quorate::Json<T>) -> impl Default { this }
fn traits_json_8<T: Eq>(this: quorate::Json<T>) -> impl Eq { this }
fn traits_json_9<T: PartialEq>(this: quorate::Json<T>) -> impl PartialEq { this }
fn call_lock_atomic<T: quorate::FromReply + Send + Sync>(v0: &quorate::Lock, v1: impl quorate::ToCommands + Send + Sync) -> impl Future<Output = Result<T, quorate::CallError>> + Send { <quorate::Lock>::atomic(v0, v1) }
fn traits_node(this: quorate::Node) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { this }
fn call_node_promote_peers(v0: &quorate::Node) -> impl Future<Output = Result<quorate::admin::Done, quorate::admin::Refusal>> + Send { <quorate::Node>::promote_peers(v0) }
fn traits_server(this: quorate::Server) -> impl Clone + Send + Sync + Unpin + std::fmt::Debug { this }
fn traits_testing_cluster(this: quorate::testing::Cluster) -> impl Send + Sync + Unpin + std::fmt::Debug { this }
fn call_testing_cluster(v0: u32) -> impl Future<Output = quorate::testing::Cluster> + Send { quorate::testing::cluster(v0) }
fn call_testing_cluster_advance(v0: &quorate::testing::Cluster, v1: std::time::Duration) -> impl Future<Output = ()> + Send { <quorate::testing::Cluster>::advance(v0, v1) }
fn call_testing_cluster_crash_leader<'this>(v0: &'this quorate::testing::Cluster) -> impl Future<Output = &'this quorate::Node> + Send { <quorate::testing::Cluster>::crash_leader(v0) }
fn call_testing_cluster_node<'this>(v0: &'this quorate::testing::Cluster) -> &'this quorate::Node { <quorate::testing::Cluster>::node(v0) }
fn call_testing_cluster_nodes<'this>(v0: &'this quorate::testing::Cluster) -> &'this [quorate::Node] { <quorate::testing::Cluster>::nodes(v0) }
fn dyn_to_args(_: &dyn quorate::ToArgs) {}
fn dyn_to_commands(_: &dyn quorate::ToCommands) {}
fn call_watch_atomic<T: quorate::FromReply + Send + Sync>(v0: quorate::Watch<'_>, v1: impl quorate::ToCommands + Send + Sync) -> impl Future<Output = Result<Option<T>, quorate::CallError>> + Send { <quorate::Watch<'_>>::atomic(v0, v1) }
fn call_watch_call<T: quorate::FromReply + Send + Sync>(v0: &mut quorate::Watch<'_>, v1: impl quorate::ToArgs + Send + Sync) -> impl Future<Output = Result<T, quorate::CallError>> + Send { <quorate::Watch<'_>>::call(v0, v1) }
