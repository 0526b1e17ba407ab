//! Non-blocking logging to standard error, as text or JSON.
//!
//! The reader may be slow, stalled or gone, or its disk full, and none of that may stall a node. Lines go into a
//! bounded queue that a dedicated thread writes. A line that does not fit or cannot be written is dropped and counted,
//! and a warning reports the count once writes succeed again.
//!
//! `tracing-appender` cannot replace the queue. If it is full at exit, that crate's guard prints to standard output,
//! which blocks or panics when both streams go to the stalled reader. It also bounds lines instead of bytes.
//!
//! `log-level` sets the initial filter, and clients can change it: see [`Level`].
//!
//! Invariant: logging never waits for a write, and never panics because one fails.

use std::collections::VecDeque;
use std::fmt;
use std::io::{self, IsTerminal, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use quorate_server::{LOG_LINES_DROPPED, Log, ServeOptions};
use quorate_settings::{LogFormat, printable};
use tracing::level_filters::{LevelFilter, STATIC_MAX_LEVEL};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::ParseError;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::reload::{self, Handle};

use crate::exit::Failure;
use crate::settings::effective_log_filter;
use crate::usage;

const QUEUE_BYTES_MAX: usize = 1 << 20;
/// Backoff after `WouldBlock`, which occurs if another process has made standard error non-blocking.
const WRITE_BACKOFF: Duration = Duration::from_millis(20);
/// How long the process waits at exit for queued lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// openraft logs an error for each request that finds it stopped, which is routine in a graceful shutdown. The node logs
/// the cause of any other stop itself.
const SILENCED_TARGETS: &str = "openraft::raft::raft_inner=off,openraft::raft::stream_append=off";

/// Builds the filter. A directive for exactly one of the silenced targets turns it on again.
fn parse_filter(directives: &str) -> Result<EnvFilter, ParseError> {
    EnvFilter::builder().parse(format!("{SILENCED_TARGETS},{directives}"))
}

/// Installs the subscriber of the process. Called once, before the first line.
pub(crate) fn start(options: &ServeOptions) -> Result<(LogWriter, Level), Failure> {
    let log_level = effective_log_filter(&options.log_level);
    let filter = parse_filter(&log_level).map_err(|e| usage(format!("log-level: {e}")))?;
    let writer = LogWriter::spawn(io::stderr()).map_err(|e| usage(format!("logging: {e}")))?;
    let lines = tracing_subscriber::fmt().with_env_filter(filter).with_writer(writer.clone());
    let (installed, level) = match options.log_format {
        LogFormat::Text => {
            let wants_colour = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
            let lines = lines.with_ansi(wants_colour && io::stderr().is_terminal()).with_filter_reloading();
            let level = Level::new(&log_level, lines.reload_handle());
            (lines.try_init(), level)
        }
        LogFormat::Json => {
            let lines = lines.json().flatten_event(true).with_current_span(false).with_filter_reloading();
            let level = Level::new(&log_level, lines.reload_handle());
            (lines.try_init(), level)
        }
    };
    installed.map_err(|e| usage(format!("logging: {e}")))?;
    log_panics();
    Ok((writer, level))
}

/// Redis' log levels and their filters. Redis has no level for errors alone.
const LEVELS: [(&str, LevelFilter); 5] = [
    ("nothing", LevelFilter::OFF),
    ("warning", LevelFilter::WARN),
    ("notice", LevelFilter::INFO),
    ("verbose", LevelFilter::DEBUG),
    ("debug", LevelFilter::TRACE),
];

/// The global log level, which `CONFIG SET loglevel` changes. The per-target directives of `log-level` are kept.
pub(crate) struct Level {
    /// The per-target directives of `log-level`, each with a leading comma.
    target_directives: String,
    current: Mutex<&'static str>,
    reload: Box<dyn Fn(EnvFilter) -> Result<(), reload::Error> + Send + Sync>,
}

impl Level {
    fn new<S: 'static>(log_level: &str, handle: Handle<EnvFilter, S>) -> Level {
        let (global, parts): (Vec<&str>, Vec<&str>) =
            log_level.split(',').partition(|part| part.trim().parse::<LevelFilter>().is_ok());
        // Without a global directive, other targets log only errors.
        let global = global.last().and_then(|level| level.trim().parse().ok()).unwrap_or(LevelFilter::ERROR);
        let shown = LEVELS.iter().find(|(_, level)| *level >= global);
        Level {
            target_directives: parts.iter().map(|part| format!(",{part}")).collect(),
            current: Mutex::new(shown.map_or("debug", |(name, _)| name)),
            reload: Box::new(move |filter| handle.reload(filter)),
        }
    }

    /// The directives for a level.
    fn directives(&self, level: LevelFilter) -> String {
        if level == LevelFilter::OFF {
            "off".to_owned()
        } else {
            format!("{level}{}", self.target_directives)
        }
    }
}

impl fmt::Debug for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Level").field("now", &self.current).finish_non_exhaustive()
    }
}

impl Log for Level {
    fn level(&self) -> &'static str {
        *self.current.lock()
    }

    fn set_level(&self, wanted: &'static str) -> Result<(), String> {
        let known = LEVELS.iter().find(|(name, _)| *name == wanted);
        let (name, level) = *known.ok_or_else(|| format!("unknown log level {wanted}"))?;
        let filter = parse_filter(&self.directives(level)).map_err(|error| error.to_string())?;
        let mut now = self.current.lock();
        (self.reload)(filter).map_err(|error| error.to_string())?;
        *now = name;
        drop(now);
        tracing::info!(level = name, "log level changed by a client");
        if level > STATIC_MAX_LEVEL {
            tracing::info!(most = %STATIC_MAX_LEVEL, "this build does not include log lines at the requested level");
        }
        Ok(())
    }
}

/// Replaces the default panic hook, which writes directly to standard error and can block.
fn log_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let message = panic.payload_as_str().unwrap_or("no message");
        let at = panic.location().map(ToString::to_string).unwrap_or_default();
        if is_in_sled(&at) {
            tracing::warn!(at, "a sled database has failed: {message}");
        } else {
            tracing::error!(thread = thread.name(), at, "panicked: {message}");
        }
    }));
}

/// sled reports some I/O errors by panicking, such as a failed fsync when it closes. Storage catches those panics and
/// treats them as the errors that they are.
fn is_in_sled(location: &str) -> bool {
    location.split('/').any(|part| part == "sled" || part.starts_with("sled-0."))
}

/// The writing end of the log queue. Clones share the queue.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogWriter(Arc<Queue>);

#[derive(Debug, Default)]
struct Queue {
    state: Mutex<State>,
    /// Signalled when a line is queued and when the queue is drained.
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    waiting: VecDeque<Vec<u8>>,
    waiting_bytes: usize,
    /// A line is being written.
    is_writing: bool,
}

impl LogWriter {
    /// Spawns a thread that writes all lines to `out` for the life of the process.
    fn spawn(mut out: impl Write + Send + 'static) -> io::Result<LogWriter> {
        let lines = LogWriter::default();
        let queue = lines.0.clone();
        let write = move || {
            let mut dropped_before = 0;
            loop {
                let is_written = write_all(&mut out, &queue.next()).is_ok();
                LOG_LINES_DROPPED.fetch_add(u64::from(!is_written), Relaxed);
                let dropped = LOG_LINES_DROPPED.load(Relaxed);
                if is_written && dropped > dropped_before {
                    let missing = dropped - dropped_before;
                    dropped_before = dropped;
                    tracing::warn!(missing, "log lines could not be written");
                }
            }
        };
        std::thread::Builder::new().name("log-lines".into()).spawn(write)?;
        Ok(lines)
    }

    /// Waits until the queue is drained, for at most a second.
    pub(crate) fn finish(&self) {
        let deadline = Instant::now() + FLUSH_TIMEOUT;
        let mut state = self.0.state.lock();
        while state.is_writing || !state.waiting.is_empty() {
            if self.0.changed.wait_until(&mut state, deadline).timed_out() {
                return;
            }
        }
    }
}

impl Queue {
    /// Marks the previous line as done and waits for the next one.
    fn next(&self) -> Vec<u8> {
        let mut state = self.state.lock();
        state.is_writing = false;
        loop {
            if let Some(line) = state.waiting.pop_front() {
                state.waiting_bytes -= line.len();
                state.is_writing = true;
                return line;
            }
            self.changed.notify_all();
            self.changed.wait(&mut state);
        }
    }
}

impl Write for &LogWriter {
    /// Queues one line, or drops it if the queue is full.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let (taken, line) = (line.len(), escaped(line));
        let mut state = self.0.state.lock();
        if state.waiting_bytes + line.len() > QUEUE_BYTES_MAX {
            LOG_LINES_DROPPED.fetch_add(1, Relaxed);
        } else {
            state.waiting_bytes += line.len();
            state.waiting.push_back(line);
            self.0.changed.notify_all();
        }
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for LogWriter {
    type Writer = &'a LogWriter;

    fn make_writer(&'a self) -> &'a LogWriter {
        self
    }
}

/// Escapes the control characters that a client or a peer put into a field, and keeps the formatter's own styles.
fn escaped(line: &[u8]) -> Vec<u8> {
    const STYLES: [&str; 9] = ["[0m", "[1m", "[2m", "[3m", "[31m", "[32m", "[33m", "[34m", "[35m"];
    let line = String::from_utf8_lossy(line);
    let mut escaped = String::with_capacity(line.len());
    for (at, part) in line.split('\x1b').enumerate() {
        if at > 0 {
            escaped.push_str(if STYLES.iter().any(|style| part.starts_with(style)) {
                "\x1b"
            } else {
                "\\u001b"
            });
        }
        escaped.push_str(&printable(part));
    }
    escaped.into_bytes()
}

/// Like [`Write::write_all`], but retries on `WouldBlock`: another process that shares the file may set `O_NONBLOCK`.
fn write_all(out: &mut impl Write, mut line: &[u8]) -> io::Result<()> {
    while !line.is_empty() {
        match out.write(line) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => line = &line[written..],
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => std::thread::sleep(WRITE_BACKOFF),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_silenced_target_logs_only_on_request() {
        let filter = |directives: &str| parse_filter(directives).expect("a valid filter").to_string();
        assert!(filter("info,openraft=error").contains("raft_inner=off"));
        assert!(!filter("info,openraft::raft::raft_inner=error").contains("raft_inner=off"));
    }

    #[test]
    fn a_field_cannot_control_the_terminal() {
        assert_eq!(
            escaped(b"\x1b[32mINFO\x1b[0m name=\x1b[2J\r\n"),
            b"\x1b[32mINFO\x1b[0m name=\\u001b[2J\\u000d\n"
        );
    }

    /// An output that accepts or fails each write when the test says so.
    struct Reader {
        allowed: mpsc::Receiver<bool>,
        got: mpsc::Sender<Vec<u8>>,
    }

    impl Write for Reader {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            // Writes fail once the test has ended.
            if !self.allowed.recv().unwrap_or(false) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            let _ = self.got.send(line.to_vec());
            Ok(line.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn the_level_is_shown_and_changed_as_in_redis() {
        for (log_level, shown, verbose) in [
            ("info,openraft=error", "notice", "debug,openraft=error"),
            ("off", "nothing", "debug"),
            ("error", "warning", "debug"),
            ("quorate_raft=debug", "warning", "debug,quorate_raft=debug"),
            ("TRACE", "debug", "debug"),
        ] {
            let filter = EnvFilter::builder().parse(log_level).expect("a filter");
            let (_layer, handle) =
                tracing_subscriber::reload::Layer::<_, tracing_subscriber::Registry>::new(filter);
            let level = Level::new(log_level, handle.clone());
            assert_eq!(level.level(), shown, "{log_level}");
            assert_eq!(level.directives(LevelFilter::DEBUG), verbose);
            level.set_level("verbose").expect("the layer lives");
            assert_eq!(level.level(), "verbose");
            let in_force = handle.with_current(ToString::to_string).expect("the layer lives");
            assert!(in_force.contains("debug"), "{in_force}");
            level.set_level("nothing").expect("the layer lives");
            let highest = handle.with_current(EnvFilter::max_level_hint).expect("the layer lives");
            assert_eq!(highest, Some(LevelFilter::OFF));
        }
    }

    #[test]
    fn stalled_reader_does_not_block_and_dropped_lines_are_counted() {
        let ((allow, allowed), (got, lines_got)) = (mpsc::channel(), mpsc::channel());
        let lines = LogWriter::spawn(Reader { allowed, got }).expect("a thread");
        let line = vec![b'x'; QUEUE_BYTES_MAX / 4];
        let before = LOG_LINES_DROPPED.load(Relaxed);
        // One is being written, four wait.
        for _ in 0..10 {
            (&lines).write_all(&line).expect("it never fails");
        }
        let dropped = LOG_LINES_DROPPED.load(Relaxed) - before;
        assert!((5..=6).contains(&dropped), "{dropped}");
        allow.send(false).expect("the writer lives");
        for _ in dropped..9 {
            allow.send(true).expect("the writer lives");
            assert_eq!(lines_got.recv().expect("a line"), line);
        }
        lines.finish();
        assert_eq!(LOG_LINES_DROPPED.load(Relaxed) - before, dropped + 1, "one could not be written");
    }
}
