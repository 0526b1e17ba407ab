//! Has a Redis write exported data to its disk, because a restart would otherwise load an older `dump.rdb`.

use std::time::Duration;

use crate::error::unless_rejected;
use crate::{Connection, Error, Event, Observer, Progress, Stage};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs `BGSAVE` and waits for it, if the server relies on RDB files. Warns if the data is only in memory.
pub(super) fn save(connection: &mut Connection, observer: &mut dyn Observer) -> Result<(), Error> {
    if field(connection, "aof_enabled")? == "1" {
        return Ok(());
    }
    let save_points = unless_rejected(connection.setting("save"))?.flatten();
    let problem = if save_points.is_none_or(|points| points.is_empty()) {
        "it shows neither save points nor an append-only file"
    } else if background_save(connection, observer)? {
        return Ok(());
    } else {
        "BGSAVE failed"
    };
    observer.event(Event::Warning(format!(
        "the target has the data only in memory, because {problem}. If it loads a dump.rdb at startup, run SAVE on it"
    )));
    Ok(())
}

/// Returns whether the save succeeded.
fn background_save(connection: &mut Connection, observer: &mut dyn Observer) -> Result<bool, Error> {
    // A save that is in progress lacks the latest keys.
    wait_for_save(connection, observer)?;
    let is_started = unless_rejected(connection.call(&[b"BGSAVE"]))?.is_some();
    // A save point may have started another save meanwhile, which has all keys.
    if !is_started && field(connection, "rdb_bgsave_in_progress")? != "1" {
        return Ok(false);
    }
    wait_for_save(connection, observer)?;
    Ok(field(connection, "rdb_last_bgsave_status")? == "ok")
}

fn wait_for_save(connection: &mut Connection, observer: &mut dyn Observer) -> Result<(), Error> {
    while field(connection, "rdb_bgsave_in_progress")? == "1" {
        observer.progress(&Progress { stage: Stage::Save, ..Progress::default() })?;
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Reads a field of `INFO persistence`. A missing one is empty.
fn field(connection: &mut Connection, wanted: &str) -> Result<String, Error> {
    Ok(connection.info_field("persistence", wanted)?.unwrap_or_default())
}
