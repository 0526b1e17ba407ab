fn call_client_lock(v0: &quorate::Client, v1: impl AsRef<[u8]> + Send + Sync, v2: std::time::Duration) -> impl Future<Output = Result<quorate::Lock, quorate::ClientError>> + Send { <quorate::Client>::lock(v0, v1, v2) }
fn call_client_psubscribe(v0: &quorate::Client, v1: &[impl AsRef<[u8]> + Send + Sync]) -> impl Future<Output = Result<quorate::Subscription, quorate::ClientError>> + Send { <quorate::Client>::psubscribe(v0, v1) }
fn call_client_subscribe(v0: &quorate::Client, v1: &[impl AsRef<[u8]> + Send + Sync]) -> impl Future<Output = Result<quorate::Subscription, quorate::ClientError>> + Send { <quorate::Client>::subscribe(v0, v1) }
fn traits_connection(this: quorate::Connection) -> impl Send + Sync + Unpin + std::fmt::Debug + tokio::io::AsyncRead + tokio::io::AsyncWrite { this }
fn traits_lock(this: quorate::Lock) -> impl Send + Sync + Unpin + std::fmt::Debug { this }
fn call_lock_is_lost(v0: &quorate::Lock) -> bool { <quorate::Lock>::is_lost(v0) }
fn call_lock_lost(v0: &quorate::Lock) -> impl Future<Output = ()> + Send { <quorate::Lock>::lost(v0) }
fn call_lock_token(v0: &quorate::Lock) -> u64 { <quorate::Lock>::token(v0) }
fn call_lock_unlock(v0: quorate::Lock) -> impl Future<Output = Result<(), quorate::ClientError>> + Send { <quorate::Lock>::unlock(v0) }
fn traits_message(this: quorate::Message) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::fmt::Debug + std::panic::RefUnwindSafe + std::panic::UnwindSafe { this }
fn fields_message(this: quorate::Message) { let quorate::Message { channel, payload, pattern, .. } = this; let channel: bytes::Bytes = channel; let payload: bytes::Bytes = payload; let pattern: Option<bytes::Bytes> = pattern; }
fn call_node_builder_peer_tls(v0: quorate::NodeBuilder, v1: impl Into<std::path::PathBuf>, v2: impl Into<std::path::PathBuf>, v3: impl Into<std::path::PathBuf>) -> quorate::NodeBuilder { <quorate::NodeBuilder>::peer_tls(v0, v1, v2, v3) }
fn call_node_connect(v0: &quorate::Node) -> quorate::Connection { <quorate::Node>::connect(v0) }
fn call_node_open(v0: impl Into<std::path::PathBuf> + Send + Sync) -> impl Future<Output = Result<quorate::Node, quorate::Error>> + Send { <quorate::Node>::open(v0) }
fn call_serve(v0: &str) -> impl Future<Output = Result<quorate::Server, quorate::ServeError>> + Send { quorate::serve(v0) }
fn traits_serve_error(this: quorate::ServeError) -> impl Clone + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display { this }
fn call_serve_error_needs_restart(v0: &quorate::ServeError) -> bool { <quorate::ServeError>::needs_restart(v0) }
fn traits_server(this: quorate::Server) -> impl Clone + Send + Sync + Unpin { this }
fn call_server_admin_addr(v0: &quorate::Server) -> Option<std::net::SocketAddr> { <quorate::Server>::admin_addr(v0) }
fn call_server_node<'this>(v0: &'this quorate::Server) -> &'this quorate::Node { <quorate::Server>::node(v0) }
fn call_server_resp_addr(v0: &quorate::Server) -> Option<std::net::SocketAddr> { <quorate::Server>::resp_addr(v0) }
fn call_server_stop(v0: &quorate::Server) -> impl Future<Output = Result<(), quorate::ServeError>> + Send { <quorate::Server>::stop(v0) }
fn call_server_stopped(v0: &quorate::Server) -> impl Future<Output = Result<(), quorate::ServeError>> + Send { <quorate::Server>::stopped(v0) }
fn traits_subscription(this: quorate::Subscription) -> impl Send + Sync + Unpin + futures_util::stream::Stream<Item = Result<quorate::Message, quorate::SubscriptionError>> + std::fmt::Debug { this }
fn traits_subscription_error(this: quorate::SubscriptionError) -> impl Clone + Eq + PartialEq + Send + Sync + Unpin + std::error::Error + std::fmt::Debug + std::fmt::Display + std::panic::RefUnwindSafe + std::panic::UnwindSafe { this }
fn variants_subscription_error(this: quorate::SubscriptionError) { match this { quorate::SubscriptionError::Gap => {} quorate::SubscriptionError::Stopped => {} _ => {} } }
fn call_subscription_recv(v0: &mut quorate::Subscription) -> impl Future<Output = Result<quorate::Message, quorate::SubscriptionError>> + Send { <quorate::Subscription>::recv(v0) }
