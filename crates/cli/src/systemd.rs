//! Reports state and liveness to systemd (`sd_notify`), if it has set `NOTIFY_SOCKET`.
//!
//! `READY=1` means that the ports are bound, not that the cluster has a quorum. Otherwise `systemctl start` on the first
//! host would wait for the others, and a tool that starts the hosts one by one would never get to them.

use std::ffi::OsStr;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;

use quorate_server::Hooks;
use sd_notify::NotifyState;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The state that is reported to systemd. Each update also proves liveness.
#[derive(Debug, Clone, Default)]
struct State {
    is_started: bool,
    is_stopping: bool,
    status: String,
}

/// Connects the hooks and the shutdown signal to systemd. Call it inside the runtime.
pub(crate) fn connect(hooks: &mut Hooks, shutdown: &CancellationToken) -> std::io::Result<()> {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET") else { return Ok(()) };
    let (state, updates) = watch::channel(State::default());
    let runtime = tokio::runtime::Handle::current();
    // A send blocks while systemd is busy, so it gets its own thread.
    std::thread::Builder::new()
        .name("systemd".into())
        .spawn(move || send_updates(&runtime, &socket, updates))?;

    let started = state.clone();
    hooks.bound = Arc::new(move |_| started.send_modify(|state| state.is_started = true));
    let running = state.clone();
    hooks.status = Some(Arc::new(move |status: &str| {
        // A line break would start another assignment.
        running.send_modify(|state| state.status = status.replace('\n', " "));
    }));
    let shutdown = shutdown.clone();
    tokio::spawn(async move {
        shutdown.cancelled().await;
        state.send_modify(|state| state.is_stopping = true);
    });
    Ok(())
}

fn send_updates(runtime: &tokio::runtime::Handle, socket: &OsStr, mut updates: watch::Receiver<State>) {
    let has_watchdog = sd_notify::watchdog_enabled().is_some();
    let (mut sent, mut has_warned) = (State::default(), false);
    while runtime.block_on(updates.changed()).is_ok() {
        let state = updates.borrow_and_update().clone();
        let messages = [
            (state.is_started && !sent.is_started).then_some(NotifyState::Ready),
            (state.is_stopping && !sent.is_stopping).then_some(NotifyState::Stopping),
            (state.status != sent.status).then_some(NotifyState::Status(&state.status)),
            has_watchdog.then_some(NotifyState::Watchdog),
        ];
        let messages: Vec<_> = messages.into_iter().flatten().collect();
        if messages.is_empty() {
            continue;
        }
        match notify(socket, &messages) {
            Ok(()) => sent = state,
            Err(error) if !std::mem::replace(&mut has_warned, true) => {
                tracing::warn!(%error, "cannot notify systemd through NOTIFY_SOCKET");
            }
            Err(_) => {}
        }
    }
}

/// Unlike `sd_notify::notify`, this also reaches an abstract socket, whose name starts with `@`.
fn notify(socket: &OsStr, messages: &[NotifyState<'_>]) -> std::io::Result<()> {
    let address = match socket.as_encoded_bytes() {
        #[cfg(target_os = "linux")]
        [b'@', name @ ..] => <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(socket)?,
    };
    let lines: Vec<String> = messages.iter().map(|message| format!("{message}\n")).collect();
    UnixDatagram::unbound()?.send_to_addr(lines.concat().as_bytes(), &address).map(drop)
}
