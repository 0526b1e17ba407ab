//! The progress of a long operation, on standard error.

use std::io::{self, IsTerminal};

pub(crate) use quorate_replay::Progress;
use quorate_replay::ProgressStyle;

use crate::output;

pub(crate) fn standard() -> Progress {
    terminal_or(ProgressStyle::Lines("quorate: "), false)
}

/// Like [`standard`], with lines that have no prefix. With `--json`, a terminal gets such lines too.
pub(crate) fn plain(is_json: bool) -> Progress {
    terminal_or(ProgressStyle::Lines(""), is_json)
}

/// Returns a progress that only a terminal shows, and not with `--json`. Cron would send it as mail.
pub(crate) fn terminal_only(is_json: bool) -> Progress {
    terminal_or(ProgressStyle::Quiet, is_json)
}

fn terminal_or(style: ProgressStyle, is_json: bool) -> Progress {
    let is_terminal = !is_json && io::stderr().is_terminal();
    Progress::new(if is_terminal { ProgressStyle::Terminal } else { style }, output::note)
}
