//! The progress of a long operation, on standard error.
//!
//! A terminal gets one line that is updated in place. Any other output gets a new line now and then. A short operation
//! prints nothing.

use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use quorate_recovery::RestoreReport;

use crate::output::{self, CLEAR_LINE};

const TERMINAL_INTERVAL: Duration = Duration::from_millis(250);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Where progress is shown.
enum Sink {
    Terminal,
    /// Standard error, one line per update, each with this prefix.
    Lines(&'static str),
    /// The log of a starting node.
    Log(RestoreReport),
    Nowhere,
}

/// The progress of an operation's current phase.
pub(crate) struct Progress {
    sink: Sink,
    /// Whether the terminal shows a progress line.
    is_shown: bool,
    printed: Instant,
    label: String,
    done: u64,
    total: u64,
    unit: &'static str,
}

impl Progress {
    pub(crate) fn new() -> Progress {
        Progress::terminal_or(Sink::Lines("quorate: "), false)
    }

    /// Like [`Progress::new`], with lines that have no prefix. With `--json`, a terminal gets such lines too.
    pub(crate) fn plain(is_json: bool) -> Progress {
        Progress::terminal_or(Sink::Lines(""), is_json)
    }

    /// Returns a progress that only a terminal shows, and not with `--json`. Cron would send it as mail.
    pub(crate) fn terminal_only(is_json: bool) -> Progress {
        Progress::terminal_or(Sink::Nowhere, is_json)
    }

    /// Returns the progress of work in a starting node, which goes to its log.
    pub(crate) fn reporting_to(report: RestoreReport) -> Progress {
        Progress::to(Sink::Log(report))
    }

    fn terminal_or(sink: Sink, is_json: bool) -> Progress {
        Progress::to(if !is_json && io::stderr().is_terminal() { Sink::Terminal } else { sink })
    }

    fn to(sink: Sink) -> Progress {
        let printed = Instant::now();
        Progress { sink, is_shown: false, printed, label: String::new(), done: 0, total: 0, unit: "" }
    }

    pub(crate) fn is_terminal(&self) -> bool {
        matches!(self.sink, Sink::Terminal)
    }

    /// Shows a phase that has no measure of progress.
    pub(crate) fn announce(&mut self, label: &str) {
        if !matches!(self.sink, Sink::Lines(_)) {
            self.show(label);
        }
    }

    /// Starts a phase. `total` is 0 if it is unknown.
    pub(crate) fn phase(&mut self, label: impl Into<String>, total: u64, unit: &'static str) {
        (self.label, self.done, self.total, self.unit) = (label.into(), 0, total, unit);
    }

    pub(crate) fn add(&mut self, more: u64) {
        self.set(self.done.saturating_add(more));
    }

    pub(crate) fn set(&mut self, done: u64) {
        self.done = done;
        if self.printed.elapsed() >= if self.is_terminal() { TERMINAL_INTERVAL } else { LOG_INTERVAL } {
            self.show(&self.line());
        }
    }

    /// Shows a line now, for a caller that has its own text and pace.
    pub(crate) fn show(&mut self, line: &str) {
        (self.printed, self.is_shown) = (Instant::now(), self.is_terminal());
        match &self.sink {
            Sink::Terminal => output::note(&format!("{CLEAR_LINE}{line}")),
            Sink::Lines(prefix) => output::note(&format!("{prefix}{line}\n")),
            Sink::Log(report) => report(format!("restore: {line}")),
            Sink::Nowhere => {}
        }
    }

    /// Prints a warning or a remark, on a line of its own.
    pub(crate) fn note(&mut self, text: &str) {
        self.clear();
        match &self.sink {
            Sink::Log(report) => report(format!("restore: {text}")),
            _ => output::note(&format!("quorate: {text}\n")),
        }
    }

    /// Removes the progress line. Call it before printing anything else.
    pub(crate) fn clear(&mut self) {
        if std::mem::take(&mut self.is_shown) {
            output::note(CLEAR_LINE);
        }
    }

    /// Ends the progress line, so that it stays on the terminal.
    pub(crate) fn keep(&mut self) {
        if std::mem::take(&mut self.is_shown) {
            output::note("\n");
        }
    }

    fn line(&self) -> String {
        let Progress { label, done, total, unit, .. } = self;
        match (u128::from(*done.min(total)) * 100).checked_div(u128::from(*total)) {
            Some(percent) => format!("{label}: {percent} % of {total} {unit}"),
            None => format!("{label}: {done} {unit}"),
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_a_percentage_if_the_total_is_known() {
        let mut progress = Progress::new();
        for (total, expected) in
            [(0, "loading: 30 keys"), (120, "loading: 25 % of 120 keys"), (20, "loading: 100 % of 20 keys")]
        {
            progress.phase("loading", total, "keys");
            progress.add(10);
            progress.add(20);
            assert_eq!(progress.line(), expected);
        }
    }
}
