//! `quorate import --from … --by-scan`: imports a running Redis that does not allow replication.

use quorate_migrate::scan::{CONNECTIONS, ScanOptions, import_by_scan};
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
    let options = ScanOptions {
        source,
        targets,
        on_conflict: args.on_conflict.into(),
        databases: Databases::new(args.db.clone()),
        connections: args.connections.map_or(CONNECTIONS, usize::from),
        cut_over_below_keys: args.cut_over_when_changes_below,
        verify: !args.no_verify,
        fence: !args.no_fence,
    };
    screen.listen()?;
    let report = import_by_scan(&options, screen).map_err(failure)?;
    let event = json!({
        "event": "cut-over",
        "keys": report.keys,
        "changed": report.changed,
        "passes": report.passes,
        "functions": report.functions,
        "events": report.events,
        "paused": report.paused,
        "caught_up_millis": millis(report.caught_up),
        "pause_millis": millis(report.pause),
        "fenced": report.fenced,
        "paused_on_millis": report.paused_on.map(millis),
        "compared": report.comparison.as_ref().map(comparison_json),
        "unseen": report.caveats,
    });
    let mut text = format!(
        "cutover complete: {} keys in the first pass, {} later changes, {} passes; the cutover took {} ms",
        report.keys,
        report.changed,
        report.passes,
        report.pause.as_millis(),
    );
    text.extend(report.comparison.as_ref().map(verified_line));
    if report.fenced {
        text += "\nthe source now rejects writes; to undo this, run CONFIG SET min-replicas-to-write 0 on it";
    } else if report.paused_on.is_some() {
        text += "\nthe source cannot be fenced, so its writes stay paused for 24 hours: stop its clients before then";
    }
    for unseen in &report.caveats {
        text += &format!("\nwarning: {unseen}");
    }
    Ok(Report { text, event })
}
