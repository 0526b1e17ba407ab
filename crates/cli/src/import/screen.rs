//! Progress output of imports and exports: an updating line on a terminal, periodic lines elsewhere, or JSON.

use std::io::{self, BufRead};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use quorate_migrate::{Error, Event, Observer, Progress, Stage};
use quorate_settings::{human_bytes, printable};
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::CancellationToken;

use crate::exit::Failure;
use crate::output;
use crate::serve::stop_on_signals;

const REDRAW_INTERVAL: Duration = Duration::from_millis(100);
const LINE_INTERVAL: Duration = Duration::from_secs(2);

/// Shows the progress of an import or export.
pub(crate) struct Screen {
    json: bool,
    display: crate::progress::Progress,
    started: Instant,
    /// The time and the counters of the last update, from which rates are computed.
    shown: Instant,
    before: Progress,
    /// Set when the user presses Enter.
    cutover_requested: Arc<AtomicBool>,
    /// Cancelled by SIGINT or SIGTERM.
    interrupted: CancellationToken,
    /// The runtime that waits for signals.
    signals: Option<Runtime>,
}

impl Screen {
    pub(crate) fn new(json: bool) -> Screen {
        Screen {
            json,
            display: crate::progress::plain(json),
            started: Instant::now(),
            shown: Instant::now(),
            before: Progress::default(),
            cutover_requested: Arc::default(),
            interrupted: CancellationToken::new(),
            signals: None,
        }
    }

    /// Makes SIGINT and SIGTERM end the work at the next progress report.
    pub(crate) fn handle_signals(&mut self) -> anyhow::Result<()> {
        const FAILED: &str = "cannot install signal handlers";
        let signals = Builder::new_multi_thread().worker_threads(1).enable_all().build().context(FAILED)?;
        signals.block_on(async { stop_on_signals(self.interrupted.clone()) }).context(FAILED)?;
        self.signals = Some(signals);
        Ok(())
    }

    /// Handles signals, and takes a newline on standard input as the request to cut over.
    pub(crate) fn listen(&mut self) -> anyhow::Result<()> {
        self.handle_signals()?;
        let requested = Arc::clone(&self.cutover_requested);
        if self.display.is_terminal() {
            output::note(
                "Press Enter to cut over, or Ctrl-C to stop. Run the same command again to resume.\n",
            );
        }
        std::thread::spawn(move || {
            let mut line = String::new();
            // EOF is not a request to cut over.
            if io::stdin().lock().read_line(&mut line).is_ok_and(|count| count > 0) {
                requested.store(true, Ordering::Relaxed);
            }
        });
        Ok(())
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Prints a note that does not depend on the data. Only a terminal gets it: cron would send it as mail.
    pub(crate) fn advise(&mut self, text: &str) {
        if self.display.is_terminal() {
            self.event(Event::Note(text.into()));
        }
    }

    pub(crate) fn done(&mut self, text: &str, event: &Value) {
        self.display.keep();
        output::line(&if self.json { event.to_string() } else { printable(text).into_owned() });
    }

    /// Finishes the output, and prints an error as JSON with `--json`.
    pub(crate) fn end(&mut self, result: Result<(), Failure>) -> Result<(), Failure> {
        self.display.keep();
        result.map_err(|failure| {
            if self.json {
                output::line(&json!({ "event": "failed", "text": failure.to_string() }).to_string());
            }
            Failure { reported: self.json, ..failure }
        })
    }

    fn draw(&mut self, progress: &Progress, since: Duration) {
        let seconds = since.as_secs_f64().max(0.001);
        let rate = |now: u64, before: u64| (now.saturating_sub(before) as f64 / seconds) as u64;
        let keys = rate(progress.keys, self.before.keys);
        let bytes = rate(progress.bytes, self.before.bytes);
        let commands = rate(progress.commands, self.before.commands);
        if self.json {
            let event = json!({
                "event": "progress", "stage": progress.stage.name(), "keys": progress.keys, "bytes": progress.bytes,
                "bytes_total": progress.bytes_total, "commands": progress.commands, "lag_bytes": progress.lag_bytes,
                "keys_per_second": keys, "bytes_per_second": bytes, "commands_per_second": commands,
            });
            output::line(&event.to_string());
            return;
        }
        let total = progress.bytes_total.filter(|total| *total > 0 && progress.stage != Stage::Follow);
        let share = total.map(|total| (progress.bytes.min(total), total));
        let percent = |(done, total): (u64, u64)| format!("{:3.0} % ", done as f64 / total as f64 * 100.0);
        let mut line = share.map(percent).unwrap_or_default();
        line += &match progress.stage {
            Stage::Load => format!(
                "{} keys, {} commands, {} ({} keys/s, {}/s)",
                progress.keys,
                progress.commands,
                human_bytes(progress.bytes),
                keys,
                human_bytes(bytes)
            ),
            Stage::Follow => format!(
                "replicating: {} changes ({commands}/s){}",
                progress.commands,
                progress.lag_bytes.map_or(String::new(), |lag| format!(", lag {}", human_bytes(lag)))
            ),
            Stage::Check => format!("checking: {} keys ({keys} keys/s)", progress.keys),
            Stage::Restore => format!("restoring expiries: {} keys ({keys} keys/s)", progress.keys),
            Stage::Save => "waiting for the target to save the data".to_owned(),
            Stage::Compare => format!("verifying: {} keys ({keys} keys/s)", progress.keys),
        };
        self.display.show_with_bar(&line, share);
    }
}

impl Observer for Screen {
    fn progress(&mut self, progress: &Progress) -> Result<(), Error> {
        if self.interrupted.is_cancelled() {
            return Err(Error::Interrupted);
        }
        let since = self.shown.elapsed();
        if progress.stage != self.before.stage {
            // Counters restart in each stage.
            self.before = Progress { stage: progress.stage, ..Progress::default() };
        }
        if since >= if self.display.is_terminal() { REDRAW_INTERVAL } else { LINE_INTERVAL } {
            self.draw(progress, since);
            self.shown = Instant::now();
            self.before = *progress;
        }
        Ok(())
    }

    fn wants_cut_over(&mut self) -> bool {
        self.cutover_requested.load(Ordering::Relaxed)
    }

    fn event(&mut self, event: Event) {
        self.display.keep();
        let (name, text) = match event {
            Event::Note(text) => ("note", text),
            Event::Warning(text) => ("warning", text),
        };
        if self.json {
            output::line(&json!({ "event": name, "text": text }).to_string());
        } else {
            output::note(&format!("{name}: {}\n", printable(&text)));
        }
    }
}
