//! Checks that run before the snapshot is requested, so that problems show at once and not hours later at the cutover.
//!
//! They cover unsupported commands and keys that only the target has. Keys that both sides have are found while
//! loading.

use super::LiveOptions;
use crate::command_stats::CommandStats;
use crate::target_keys::{describe_key, target_only_keys};
use crate::{Connection, Error, Event, Observer, OnConflict};

/// Warns about unsupported write commands that the source has run.
pub(super) fn check_commands(source: &mut Connection, observer: &mut dyn Observer) -> Result<(), Error> {
    let unknown = CommandStats::default().unknown(source)?;
    if !unknown.is_empty() {
        let what = format!(
            "the source has run commands that Quorate does not support: {}. Their keys will be copied at the cutover \
             if their data types are supported",
            unknown.join(", ")
        );
        observer.event(Event::Warning(what));
    }
    Ok(())
}

/// Checks a non-empty target that no earlier import has marked.
///
/// # Errors
/// It has keys on which the verification at the cutover would fail.
pub(super) fn check_target(
    options: &LiveOptions,
    source: &mut Connection,
    target: &mut Connection,
    observer: &mut dyn Observer,
) -> Result<(), Error> {
    let occupied: Vec<String> = target
        .databases()?
        .iter()
        .filter(|(db, _)| options.databases.is_target(*db))
        .map(|(db, keys)| format!("{keys} keys in database {db}"))
        .collect();
    let what = match options.on_conflict {
        _ if occupied.is_empty() => return Ok(()),
        OnConflict::Replace => {
            let others = target_only_keys(source, target, &options.databases, 0)?;
            let Some(first) = others.first() else { return Ok(()) };
            format!("the target has keys that the source does not have, such as {}", describe_key(first))
        }
        _ => format!("the target is not empty: {}", occupied.join(", ")),
    };
    if options.verify {
        return Err(Error::NotEmpty(format!(
            "{what}. The verification at the cutover would fail on these keys: import into another database \
             (--db FROM=TO), use --no-verify, or save the target with quorate backup and empty it"
        )));
    }
    let what = format!(
        "{what}. These keys are kept unless the source flushes their database; a key that exists on \
                        both sides "
    );
    let then = match options.on_conflict {
        OnConflict::Replace => "is overwritten",
        _ => "stops the import",
    };
    observer.event(Event::Warning(what + then));
    Ok(())
}
