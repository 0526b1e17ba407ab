//! The progress of a long operation.
//!
//! A terminal gets one line that is updated in place. Any other output gets a new line now and then. A short operation
//! prints nothing.

use std::time::{Duration, Instant};

const TERMINAL_INTERVAL: Duration = Duration::from_millis(250);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A line on a terminal that is updated in place. Dropping it removes the line.
pub trait StatusLine: Send + Sync {
    /// Replaces the text. With `share`, which is the work done and the total, it also shows a bar.
    fn show(&mut self, text: &str, share: Option<(u64, u64)>);

    /// Removes the line, until the next text.
    fn clear(&mut self);

    /// Leaves the line on the terminal. The next text starts a new one.
    fn keep(&mut self);
}

/// How progress is shown.
pub enum ProgressStyle {
    /// One line that is updated in place.
    Terminal(Box<dyn StatusLine>),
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
    printed: Instant,
    label: String,
    done: u64,
    total: u64,
    unit: &'static str,
}

impl Progress {
    /// Returns a progress that passes its notes and whole lines to `write`.
    pub fn new(style: ProgressStyle, write: impl Fn(&str) + Send + Sync + 'static) -> Progress {
        let printed = Instant::now();
        Progress { style, write: Box::new(write), printed, label: String::new(), done: 0, total: 0, unit: "" }
    }

    /// Returns whether the line is updated in place.
    pub fn is_terminal(&self) -> bool {
        matches!(self.style, ProgressStyle::Terminal(_))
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
            self.show_with_bar(&self.line(), (self.total > 0).then_some((done, self.total)));
        }
    }

    /// Shows a line now, for a caller that has its own text and pace.
    pub fn show(&mut self, line: &str) {
        self.show_with_bar(line, None);
    }

    /// Like [`Progress::show`]. A terminal also gets a bar for `share`: the work done and the total.
    pub fn show_with_bar(&mut self, line: &str, share: Option<(u64, u64)>) {
        self.printed = Instant::now();
        match &mut self.style {
            ProgressStyle::Terminal(status) => status.show(line, share),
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
        if let ProgressStyle::Terminal(status) = &mut self.style {
            status.clear();
        }
    }

    /// Ends the progress line, so that it stays on the terminal.
    pub fn keep(&mut self) {
        if let ProgressStyle::Terminal(status) = &mut self.style {
            status.keep();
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
