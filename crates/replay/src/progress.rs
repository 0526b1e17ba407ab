//! The progress of a long operation.
//!
//! A terminal gets one line that is updated in place. Any other output gets a new line now and then. A short operation
//! prints nothing.

use std::time::{Duration, Instant};

/// Returns to the start of the line and clears it. A progress line begins with this.
pub const CLEAR_LINE: &str = "\r\x1b[K";

const TERMINAL_INTERVAL: Duration = Duration::from_millis(250);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// How progress is shown.
pub enum ProgressStyle {
    /// One line that is updated in place.
    Terminal,
    /// One line per update, each with this prefix.
    Lines(&'static str),
    /// Messages for the log of a starting node.
    Log,
    /// Only notes.
    Quiet,
}

/// The progress of an operation's current phase.
pub struct Progress {
    style: ProgressStyle,
    write: Box<dyn Fn(&str) + Send + Sync>,
    /// Whether the terminal shows a progress line.
    is_shown: bool,
    printed: Instant,
    label: String,
    done: u64,
    total: u64,
    unit: &'static str,
}

impl Progress {
    /// Returns a progress that passes its text to `write`.
    pub fn new(style: ProgressStyle, write: impl Fn(&str) + Send + Sync + 'static) -> Progress {
        let printed = Instant::now();
        Progress {
            style,
            write: Box::new(write),
            is_shown: false,
            printed,
            label: String::new(),
            done: 0,
            total: 0,
            unit: "",
        }
    }

    /// Returns whether the line is updated in place.
    pub fn is_terminal(&self) -> bool {
        matches!(self.style, ProgressStyle::Terminal)
    }

    /// Shows a phase that has no measure of progress.
    pub fn announce(&mut self, label: &str) {
        if !matches!(self.style, ProgressStyle::Lines(_)) {
            self.show(label);
        }
    }

    /// Starts a phase. `total` is 0 if it is unknown.
    pub fn phase(&mut self, label: impl Into<String>, total: u64, unit: &'static str) {
        (self.label, self.done, self.total, self.unit) = (label.into(), 0, total, unit);
    }

    /// Advances the current phase.
    pub fn add(&mut self, more: u64) {
        self.set(self.done.saturating_add(more));
    }

    /// Sets how much of the current phase is done.
    pub fn set(&mut self, done: u64) {
        self.done = done;
        if self.printed.elapsed() >= if self.is_terminal() { TERMINAL_INTERVAL } else { LOG_INTERVAL } {
            self.show(&self.line());
        }
    }

    /// Shows a line now, for a caller that has its own text and pace.
    pub fn show(&mut self, line: &str) {
        (self.printed, self.is_shown) = (Instant::now(), self.is_terminal());
        match &self.style {
            ProgressStyle::Terminal => (self.write)(&format!("{CLEAR_LINE}{line}")),
            ProgressStyle::Lines(prefix) => (self.write)(&format!("{prefix}{line}\n")),
            ProgressStyle::Log => (self.write)(&format!("restore: {line}")),
            ProgressStyle::Quiet => {}
        }
    }

    /// Prints a warning or a remark, on a line of its own.
    pub fn note(&mut self, text: &str) {
        self.clear();
        match &self.style {
            ProgressStyle::Log => (self.write)(&format!("restore: {text}")),
            _ => (self.write)(&format!("quorate: {text}\n")),
        }
    }

    /// Removes the progress line. Call it before printing anything else.
    pub fn clear(&mut self) {
        if std::mem::take(&mut self.is_shown) {
            (self.write)(CLEAR_LINE);
        }
    }

    /// Ends the progress line, so that it stays on the terminal.
    pub fn keep(&mut self) {
        if std::mem::take(&mut self.is_shown) {
            (self.write)("\n");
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
        let mut progress = Progress::new(ProgressStyle::Quiet, |_| ());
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
