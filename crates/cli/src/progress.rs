//! The progress of a long operation, on standard error.
//!
//! A terminal gets one line that is updated in place. Any other output gets a new line now and then. A short operation
//! prints nothing.

use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use quorate_recovery::RestoreReport;

use crate::output;

const TERMINAL_INTERVAL: Duration = Duration::from_millis(250);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The progress of an operation's current phase.
pub(crate) struct Progress {
    /// Takes the lines in place of standard error.
    report: Option<RestoreReport>,
    is_terminal: bool,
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
        Progress {
            report: None,
            is_terminal: io::stderr().is_terminal(),
            is_shown: false,
            printed: Instant::now(),
            label: String::new(),
            done: 0,
            total: 0,
            unit: "",
        }
    }

    /// Returns the progress of work in a starting node, which goes to its log.
    pub(crate) fn reporting_to(report: RestoreReport) -> Progress {
        let mut progress = Progress::new();
        (progress.report, progress.is_terminal) = (Some(report), false);
        progress
    }

    /// Shows a phase that has no measure of progress.
    pub(crate) fn announce(&mut self, label: &str) {
        if self.is_terminal || self.report.is_some() {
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
        if self.printed.elapsed() < if self.is_terminal { TERMINAL_INTERVAL } else { LOG_INTERVAL } {
            return;
        }
        self.show(&self.line());
    }

    fn show(&mut self, line: &str) {
        (self.printed, self.is_shown) = (Instant::now(), self.is_terminal);
        if let Some(report) = &self.report {
            return report(format!("restore: {line}"));
        }
        let (start, end) = if self.is_terminal { ("\r\x1b[K", "") } else { ("quorate: ", "\n") };
        output::note(&format!("{start}{line}{end}"));
    }

    /// Prints a warning or a remark, on a line of its own.
    pub(crate) fn note(&mut self, text: &str) {
        self.clear();
        match &self.report {
            Some(report) => report(format!("restore: {text}")),
            None => output::note(&format!("quorate: {text}\n")),
        }
    }

    /// Removes the progress line. Call it before printing anything else.
    pub(crate) fn clear(&mut self) {
        if std::mem::take(&mut self.is_shown) {
            output::note("\r\x1b[K");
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
