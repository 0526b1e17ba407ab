//! The progress of a long operation, on standard error.

use std::io::{self, IsTerminal};

use indicatif::{ProgressBar, ProgressDrawTarget};
pub(crate) use quorate_replay::Progress;
use quorate_replay::{ProgressStyle, StatusLine};
use quorate_settings::printable;

use crate::output;

/// Callers set the pace. This only has to be high enough not to drop their updates.
const REDRAWS_PER_SECOND_MAX: u8 = 100;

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
    let style = if is_terminal { ProgressStyle::Terminal(Box::new(Bar(None))) } else { style };
    Progress::new(style, output::note)
}

/// `None` while nothing is shown. A bar clears its line when it is dropped.
struct Bar(Option<ProgressBar>);

impl StatusLine for Bar {
    fn show(&mut self, text: &str, share: Option<(u64, u64)>) {
        let bar = self.0.get_or_insert_with(|| {
            ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr_with_hz(REDRAWS_PER_SECOND_MAX))
        });
        let template = if share.is_some() { "[{bar:24}] {msg}" } else { "{msg}" };
        let style = indicatif::ProgressStyle::with_template(template).expect("a valid template");
        bar.set_style(style.progress_chars("#-"));
        if let Some((done, total)) = share {
            bar.update(|state| {
                state.set_len(total);
                state.set_pos(done);
            });
        }
        bar.set_message(printable(text).into_owned());
    }

    fn clear(&mut self) {
        self.0 = None;
    }

    fn keep(&mut self) {
        if let Some(bar) = self.0.take().filter(|bar| !bar.is_hidden()) {
            bar.abandon();
            output::note("\n");
        }
    }
}
