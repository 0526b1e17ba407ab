//! [`serve`]: the code of `quorate serve`, on a thread that takes the place of its process.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use quorate_server::settings::{Field, LoadError, Loaded, ValueError};
use quorate_server::{BoundAddresses, Hooks, RUNTIME_SHUTDOWN_TIMEOUT, ServeOptions, Started};
use quorate_settings::{LOG_FORMAT, LOG_LEVEL};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::connection::Streams;
use crate::node::Frontends;
use crate::{Error, Node, owner};

/// Starts a node with everything that `quorate serve` runs around it: the Redis and Sentinel ports, the admin API with
/// metrics, the doctor and the console, and continuous backup. Requires the feature `server`.
///
/// `settings` is the TOML text of a configuration file, whose keys the manual lists under *Node settings*.
/// `QUORATE_*` variables are not read, and `log-level` and `log-format`
/// have no effect. The call returns once the ports are bound. The node then opens its data and finds its cluster in the
/// background; use [`Node::serving`] to wait for that.
///
/// ```no_run
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// let server = quorate::serve(&std::fs::read_to_string("quorate.toml")?).await?;
/// server.node().serving().await?;
/// server.node().client().set("greeting", "hello").await?;
/// tokio::select! {
///     ended = server.stopped() => ended?,
///     _ = tokio::signal::ctrl_c() => server.stop().await?,
/// }
/// # Ok(()) }
/// ```
///
/// A single node can let the system choose its ports, which suits tests and crates that take a Redis URL:
///
/// ```no_run
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// let server = quorate::serve(
///     "data-dir = 'data'
///      node = 1
///      peers = '1=127.0.0.1:0'
///      peer-bind = '127.0.0.1:0'
///      resp-bind = '127.0.0.1:0'
///      admin-bind = '127.0.0.1:0'",
/// )
/// .await?;
/// server.node().serving().await?;
/// let url = format!("redis://{}", server.resp_addr().ok_or("no Redis port")?);
/// # Ok(()) }
/// ```
///
/// # Cancellation
/// After its first poll, the start continues even if the future is not polled again. If the future is dropped, the server
/// stops in the background.
///
/// # Errors
/// A setting or one of its files is invalid, a port cannot be bound, or the data directory is not writable.
pub async fn serve(settings: &str) -> Result<Server, ServeError> {
    let ((report, outcome), (announce, mut started)) = (watch::channel(None), mpsc::channel(1));
    let control = Control { shutdown: CancellationToken::new(), outcome };
    let stop_on_drop = control.shutdown.clone().drop_guard();
    let (settings, own) = (settings.to_owned(), control.clone());
    let thread = std::thread::Builder::new().name("quorate-server".into());
    let work = move || report.send_replace(Some(run(&settings, own, announce).map_err(ServeError::new)));
    thread.spawn(work).map_err(|error| ServeError::new(Cause::Thread(error)))?;
    let Some(server) = started.recv().await else {
        return Err(control.stopped().await.expect_err("only an error ends a server before its start"));
    };
    stop_on_drop.disarm();
    Ok(server)
}

/// A handle to the server that [`serve`] has started. Clones are cheap. Like a [`Node`], the server stops once its handles,
/// those of its node and its in-process clients are all dropped.
#[derive(Clone)]
#[must_use = "dropping a server stops it"]
pub struct Server {
    node: Node,
    addresses: BoundAddresses,
    control: Control,
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut shown = f.debug_struct("Server");
        shown
            .field("node", &self.node)
            .field("resp_addr", &self.resp_addr())
            .field("admin_addr", &self.admin_addr());
        shown.finish_non_exhaustive()
    }
}

impl Server {
    /// Returns the server's node.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Returns the first address of `resp-bind`, with the port number that was actually bound.
    pub fn resp_addr(&self) -> Option<SocketAddr> {
        self.addresses.resp
    }

    /// Returns the first address of `admin-bind`, with the port number that was actually bound.
    pub fn admin_addr(&self) -> Option<SocketAddr> {
        self.addresses.admin
    }

    /// Shuts the server down gracefully, as SIGTERM does for the binary: waits for `shutdown-delay`, transfers leadership,
    /// finishes open requests, and archives the last writes. After its first poll, it completes even if the future is
    /// dropped or not polled again.
    ///
    /// # Errors
    /// Those of [`Server::stopped`].
    pub async fn stop(&self) -> Result<(), ServeError> {
        self.control.stop().await
    }

    /// Waits until the server has ended, for any reason, and has released its ports and its data directory. Dropping the
    /// future, or not polling it, has no effect on the server.
    ///
    /// # Errors
    /// The node has failed, or [must be restarted](ServeError::needs_restart). A client's `SHUTDOWN` is no error.
    pub async fn stopped(&self) -> Result<(), ServeError> {
        self.control.stopped().await
    }
}

/// Why a server could not start, or has ended by itself. Its sources have the details.
#[derive(Debug, Clone, thiserror::Error)]
#[error(transparent)]
pub struct ServeError(Arc<Cause>);

impl ServeError {
    fn new(cause: Cause) -> ServeError {
        ServeError(Arc::new(cause))
    }

    pub(crate) fn into_node_error(self) -> Error {
        Error::System { what: "the server has ended", source: Arc::new(io::Error::other(self)) }
    }

    /// Returns whether a node with `voters-file` has stopped gracefully to look for its cluster again. Call [`serve`] with
    /// the same settings, and replace all clients with those of the new node; or restart the process.
    pub fn needs_restart(&self) -> bool {
        matches!(*self.0, Cause::Server(quorate_server::ServeError::Restart(_)))
    }
}

#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error(transparent)]
    Settings(#[from] LoadError),
    #[error(transparent)]
    Server(#[from] quorate_server::ServeError),
    #[error("cannot start a thread")]
    Thread(#[source] io::Error),
    #[error("the server's thread panicked")]
    Panicked,
}

/// The signals to and from the server's thread.
#[derive(Clone)]
pub(crate) struct Control {
    shutdown: CancellationToken,
    outcome: watch::Receiver<Option<Result<(), ServeError>>>,
}

impl Control {
    pub(crate) async fn stop(&self) -> Result<(), ServeError> {
        self.shutdown.cancel();
        self.stopped().await
    }

    pub(crate) async fn stopped(&self) -> Result<(), ServeError> {
        let outcome =
            self.outcome.clone().wait_for(Option::is_some).await.ok().and_then(|outcome| outcome.clone());
        outcome.unwrap_or_else(|| Err(ServeError::new(Cause::Panicked)))
    }
}

/// Runs a server to its end, and announces its handle once its ports are bound. Blocks.
fn run(settings: &str, control: Control, announce: mpsc::Sender<Server>) -> Result<(), Cause> {
    let mut loaded = Loaded::new(set);
    loaded.apply_text("settings", settings)?;
    loaded.derive_defaults();
    let (threads, shutdown) = (loaded.options.threads, control.shutdown.clone());
    let runtime = quorate_server::runtime(threads).map_err(Cause::Thread)?;
    let data_dir = loaded.options.data_dir.clone();
    runtime.block_on(owner::until_released(&data_dir));

    let running = Arc::new(OnceLock::new());
    let started = Arc::clone(&running);
    let bound = move |Started { node, addresses, drain, streams, has_listener }| {
        started.get_or_init(|| node.clone());
        let streams = Streams::new(threads, drain, streams, has_listener);
        let frontends = Frontends { streams, lock_queues: Arc::default(), server: Some(control.clone()) };
        let node = Node::new(node, frontends, &data_dir);
        // A dropped call has already requested the shutdown.
        let _ = announce.try_send(Server { node, addresses, control: control.clone() });
    };
    let hooks = Hooks { is_embedded: true, bound: Arc::new(bound), ..Hooks::default() };
    let outcome = runtime.block_on(quorate_server::serve(loaded.options, hooks, shutdown));
    // The binary exits if its node does not stop in time. Here, only the node can release its files.
    if let Some(node) = running.get() {
        runtime.block_on(node.kill());
    }
    runtime.shutdown_timeout(RUNTIME_SHUTDOWN_TIMEOUT);
    Ok(outcome?)
}

/// Accepts the settings of the log too, so that one file serves the binary and an application.
fn set(setting: &Field, options: &mut ServeOptions, text: &str) -> Result<(), ValueError> {
    if [LOG_LEVEL.name, LOG_FORMAT.name].contains(&setting.name) {
        tracing::warn!(
            "{} has no effect in an embedded server; configure the application's tracing subscriber",
            setting.name
        );
    }
    (setting.set)(options, text)
}
