//! `quorate serve`: settings, logging, runtime and signals around one node.

use std::io::ErrorKind;
use std::os::unix::process::CommandExt as _;
use std::sync::Arc;

use anyhow::Context;
use quorate_engine::CriticalTasks;
use quorate_server::{Hooks, ServeError};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::exit::{Code, Failure, in_one_line};
use crate::settings::{Loaded, ServeArgs, environment, load, unknown_env};
use crate::{logging, memory, output, systemd, usage};

/// Runs a node until it is stopped.
pub(crate) fn run(args: &ServeArgs) -> Result<(), Failure> {
    let loaded = load(args, &environment()).map_err(usage)?;
    let options = &loaded.options;
    if args.print_config {
        output::text(&loaded.to_toml());
        return options.check().map_err(usage);
    }
    options.check_cluster().and_then(|()| options.check()).map_err(usage)?;
    let (log_writer, level) = logging::start(options)?;
    for name in unknown_env(&environment()) {
        tracing::warn!(name, "ignoring an environment variable that is not a known setting");
    }
    let result = serve(loaded, level, args.stop_with_stdin);
    log_writer.finish();
    match result? {
        Ending::Exit => Ok(()),
        Ending::Restart => Err(Failure::new(
            Code::Failed,
            anyhow::Error::from(execute_again()).context("cannot restart the node"),
        )),
    }
}

/// What the process does after its node has stopped gracefully.
enum Ending {
    Exit,
    Restart,
}

/// Replaces the process with a new run of the same command. The process id stays, so no supervisor counts a failure or
/// backs off. Returns only if that fails.
fn execute_again() -> std::io::Error {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    match std::env::current_exe() {
        Ok(binary) => std::process::Command::new(binary).arg0(name).args(arguments).exec(),
        Err(error) => error,
    }
}

fn serve(loaded: Loaded, level: logging::Level, stop_with_stdin: bool) -> Result<Ending, Failure> {
    let options = loaded.options;
    let runtime = quorate_server::runtime(options.threads).context("cannot start the runtime")?;
    let shutdown = CancellationToken::new();
    memory::configure_purging();
    let result = runtime.block_on(async {
        // The signal handlers are critical tasks: without them the process could not be stopped gracefully.
        let signals = CriticalTasks::default();
        signals.spawn("signals", shutdown_on_signal(shutdown.clone()).context("cannot listen for signals")?);
        if stop_with_stdin {
            stop_at_end_of_stdin(shutdown.clone());
        }
        let mut hooks = Hooks {
            allocator: Some(memory::ALLOCATOR),
            log: Some(Arc::new(level)),
            config_file: loaded.file,
            ..Hooks::default()
        };
        systemd::connect(&mut hooks, &shutdown).context("cannot start a thread")?;
        signals.spawn("SIGHUP", reload_on_sighup(hooks.reload.clone()).context("cannot listen for signals")?);
        tokio::select! {
            served = quorate_server::serve(options, hooks, shutdown) => Ok::<_, anyhow::Error>(served),
            ended = signals.ended() => Ok(Err(ServeError::Fault(Box::new(ended)))),
        }
    });
    // Remaining tasks may be blocked forever, and their results no longer matter.
    runtime.shutdown_timeout(quorate_server::RUNTIME_SHUTDOWN_TIMEOUT);
    let result = result?;
    if let Err(ServeError::Restart(_)) = result {
        return Ok(Ending::Restart);
    }
    result.map(|()| Ending::Exit).map_err(|error| {
        let code = match &error {
            ServeError::Options(_) | ServeError::SecretFile { .. } | ServeError::Tls(..) => Code::Usage,
            ServeError::Bind { .. }
            | ServeError::DataDirectory(_)
            | ServeError::Corrupt { .. }
            | ServeError::Restart(_)
            | ServeError::Fault(_) => Code::Failed,
        };
        let remedy = remedy(&error);
        let reason = anyhow::Error::from(error);
        Failure::new(
            code,
            match remedy {
                Some(remedy) => anyhow::anyhow!("{}; {remedy}", in_one_line(&reason)),
                None => reason,
            },
        )
    })
}

/// Returns advice for a bind error.
fn remedy(error: &ServeError) -> Option<String> {
    let ServeError::Bind { name, source, .. } = error else { return None };
    match source.kind() {
        ErrorKind::AddrInUse => Some(format!("stop the process that uses this address, or change {name}")),
        ErrorKind::AddrNotAvailable => Some(format!(
            "set {name} to an address of this host or to 0.0.0.0; in a list, prefix an address with - to \
             make it optional"
        )),
        ErrorKind::PermissionDenied => {
            Some("ports below 1024 require root or CAP_NET_BIND_SERVICE".to_owned())
        }
        _ => None,
    }
}

/// Reloads certificates on SIGHUP, which `systemctl reload` and the hooks of certificate clients send.
fn reload_on_sighup(reload: Arc<Notify>) -> std::io::Result<impl Future<Output = ()>> {
    let mut hangup = signal(SignalKind::hangup())?;
    Ok(async move {
        while hangup.recv().await.is_some() {
            reload.notify_one();
        }
    })
}

/// The first SIGINT or SIGTERM starts a graceful shutdown, and the second exits immediately.
pub(crate) fn stop_on_signals(shutdown: CancellationToken) -> std::io::Result<()> {
    tokio::spawn(shutdown_on_signal(shutdown)?);
    Ok(())
}

fn shutdown_on_signal(shutdown: CancellationToken) -> std::io::Result<impl Future<Output = ()>> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    Ok(async move {
        for is_first in [true, false] {
            tokio::select! { _ = interrupt.recv() => (), _ = terminate.recv() => () }
            if is_first {
                tracing::info!("graceful shutdown started; a second signal exits immediately");
                shutdown.cancel();
            }
        }
        // Acknowledged writes are already on disk, so this loses none.
        std::process::exit(130);
    })
}

/// Shuts down at EOF on standard input, so that the node does not outlive a parent that holds the pipe.
fn stop_at_end_of_stdin(shutdown: CancellationToken) {
    std::thread::spawn(move || {
        // A read error counts as the end.
        let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
        shutdown.cancel();
    });
}
