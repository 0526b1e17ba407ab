//! `quorate serve`: settings, logging, runtime and signals around one node.

use std::io::{ErrorKind, Read};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use quorate::CriticalTasks;
use quorate_server::{Hooks, ServeError};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::exit::{Code, Failure, in_one_line};
use crate::settings::{Loaded, ServeArgs, environment, load};
use crate::{logging, memory, output, usage};

/// Of each thread's stack. Calls that scripts make nest up to two hundred deep, some with buffers; what is not touched
/// takes no memory.
const STACK_BYTES: usize = 8 << 20;

/// How long the end of the process waits for its threads.
const EXIT_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs a node until it is told to stop.
pub(crate) fn run(args: &ServeArgs) -> Result<(), Failure> {
    let loaded = load(args, &environment()).map_err(usage)?;
    if args.print_config {
        output::text(&loaded.to_toml());
    }
    let options = &loaded.settings.options;
    if args.print_config {
        return options.check().map_err(|e| usage(e.to_string()));
    }
    options.check_cluster().and_then(|()| options.check()).map_err(|e| usage(e.to_string()))?;
    let (log_writer, level) = logging::start(&loaded.settings).map_err(usage)?;
    for name in &loaded.unknown_env {
        tracing::warn!(name, "ignoring an environment variable that is not a known setting");
    }
    let result = serve(loaded, level, args.stop_with_stdin);
    log_writer.finish();
    result
}

/// How many threads serve connections, for the setting's value.
fn connection_threads(setting: u64) -> usize {
    match usize::try_from(setting) {
        // More threads than cores only wake each other: consensus works on one of its own.
        Ok(0) | Err(_) => std::thread::available_parallelism().map_or(1, |cores| (cores.get() - 1).max(1)),
        Ok(threads) => threads,
    }
}

fn serve(loaded: Loaded, level: logging::Level, stop_with_stdin: bool) -> Result<(), Failure> {
    let options = loaded.settings.options;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(connection_threads(options.threads))
        .thread_stack_size(STACK_BYTES)
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let shutdown = CancellationToken::new();
    memory::configure_purging();
    let result = runtime.block_on(async {
        // Without them the process could not be told to stop.
        let signals = CriticalTasks::default();
        signals.spawn("signals", shutdown_on_signal(shutdown.clone()).context("cannot listen for signals")?);
        if stop_with_stdin {
            stop_at_end_of_stdin(shutdown.clone());
        }
        let hooks = Hooks {
            memory: Arc::new(memory::allocator_stats),
            release_memory: memory::release,
            log: Some(Arc::new(level)),
            ..Hooks::default()
        };
        signals.spawn("SIGHUP", reload_on_sighup(hooks.reload.clone()).context("cannot listen for signals")?);
        tokio::select! {
            served = quorate_server::serve(options, hooks, shutdown) => Ok::<_, anyhow::Error>(served),
            ended = signals.ended() => Ok(Err(ServeError::Fault(Box::new(ended)))),
        }
    });
    // What still runs may wait for something that never comes, and has nothing to say any more.
    runtime.shutdown_timeout(EXIT_TIMEOUT);
    let result = result?;
    result.map_err(|error| {
        let code = match &error {
            ServeError::Options(_) | ServeError::SecretFile { .. } | ServeError::Tls(..) => Code::Usage,
            ServeError::Bind { .. }
            | ServeError::DataDirectory(_)
            | ServeError::Corrupt { .. }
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

/// What to do about an address that cannot be listened on.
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

/// SIGHUP has certificates read again, as `systemctl reload` and the hooks of certificate clients send it.
fn reload_on_sighup(reload: Arc<Notify>) -> std::io::Result<impl Future<Output = ()>> {
    let mut hangup = signal(SignalKind::hangup())?;
    Ok(async move {
        while hangup.recv().await.is_some() {
            reload.notify_one();
        }
    })
}

/// The first signal asks for a planned stop, the second ends the process where it stands.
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
        // What was acknowledged is on disk, so this loses no promise.
        std::process::exit(130);
    })
}

/// A parent that keeps the other end of standard input open takes the node with it when it dies.
fn stop_at_end_of_stdin(shutdown: CancellationToken) {
    std::thread::spawn(move || {
        let mut buffer = [0; 512];
        let mut stdin = std::io::stdin().lock();
        loop {
            match stdin.read(&mut buffer) {
                Ok(0) => break,
                Ok(_) => {}
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(_) => break,
            }
        }
        shutdown.cancel();
    });
}
