//! `quorate import --from`: imports a running Redis by replication.

use quorate_migrate::live::{LiveOptions, import_live};
use quorate_migrate::{Address, Databases};
use serde_json::json;

use super::screen::Screen;
use super::{ImportArgs, Report, comparison_json, failure, verified_line};
use crate::exit::Failure;
use crate::output::millis;

pub(super) fn run(
    args: &ImportArgs,
    source: Address,
    targets: Vec<Address>,
    screen: &mut Screen,
) -> Result<Report, Failure> {
    let options = LiveOptions {
        source,
        targets,
        on_conflict: args.on_conflict.into(),
        databases: Databases::new(args.db.clone()),
        cut_over_below_bytes: args.cut_over_when_lag_below,
        verify: !args.no_verify,
        fence: !args.no_fence,
        skip_unsupported: args.skip_unsupported,
    };
    screen.listen()?;
    let report = import_live(&options, screen).map_err(failure)?;
    let cut = &report.cut_over;
    let event = json!({
        "event": "cut-over",
        "keys": report.loaded.keys_total(),
        "functions": report.loaded.functions,
        "unsupported": report.loaded.unsupported.counts,
        "commands": report.commands,
        "paused": cut.paused,
        "caught_up_millis": millis(cut.caught_up),
        "pause_millis": millis(cut.pause),
        "fenced": cut.fenced,
        "paused_on_millis": cut.paused_on.map(millis),
        "compared": cut.comparison.as_ref().map(comparison_json),
    });
    let mut text = format!(
        "cutover complete: {} keys from the snapshot, {} replicated commands; writes were paused for {} ms, of which \
         {} ms to catch up",
        report.loaded.keys_total(),
        report.commands,
        cut.pause.as_millis(),
        cut.caught_up.as_millis(),
    );
    text += &super::skipped_line(&report.loaded.unsupported);
    text.extend(cut.comparison.as_ref().map(verified_line));
    text += match (cut.fenced, cut.paused_on.is_some(), options.fence) {
        (true, ..) => {
            "\nthe source now rejects writes; to undo this, run CONFIG SET min-replicas-to-write 0 on it"
        }
        (false, true, _) => {
            "\nthe source cannot be fenced, so its writes stay paused for 24 hours: stop its clients before then"
        }
        (false, false, true) => {
            "\nthe source can be neither fenced nor paused, and new writes are not copied to the cluster: keep its \
             clients stopped"
        }
        (false, false, false) => "\nthe source accepts writes again; they are not copied to the cluster",
    };
    Ok(Report { text, event })
}
