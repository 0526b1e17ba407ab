//! Two ways to stop writes on a source: a pause (`CLIENT PAUSE WRITE`), which expires, and a fence
//! (`min-replicas-to-write`), which persists.
//!
//! Invariant: the previous settings are read before the fence is set, so it can be undone even if the connection is
//! lost.

use std::time::Duration;

use super::with_retries;
use crate::error::{if_accepted, unless_rejected};
use crate::{Address, Connection, Error, Event, Observer};

/// The duration of each `CLIENT PAUSE`, which is renewed while there is work.
pub(crate) const PAUSE_DURATION: Duration = Duration::from_secs(60);
/// The final pause of a source that cannot be fenced completely.
pub(crate) const FINAL_PAUSE_DURATION: Duration = Duration::from_secs(24 * 60 * 60);
/// More replicas than any source has, so that it rejects every write. If a source already has this value, a killed
/// import left it.
const FENCE_REPLICAS: &str = "1000000";
const REPLICAS: &str = "min-replicas-to-write";
/// The maximum lag at which a replica counts. A value of 0 disables the check, and with it the fence.
const LAG: &str = "min-replicas-max-lag";
const LAG_DEFAULT: &str = "10";

/// The settings that a fence replaces.
#[derive(Debug)]
pub(crate) struct Fence {
    replicas: String,
    lag: String,
}

impl Fence {
    /// Reads the current settings.
    pub(crate) fn new(control: &mut Connection) -> Result<Fence, Error> {
        let mut setting = |name: &str| control.setting(name).map(|value| value.unwrap_or_else(|| "0".into()));
        let (replicas, lag) = (setting(REPLICAS)?, setting(LAG)?);
        let replicas = if replicas == FENCE_REPLICAS { "0".to_owned() } else { replicas };
        Ok(Fence { replicas, lag })
    }

    /// Makes the source reject writes.
    pub(crate) fn set(&self, control: &mut Connection) -> Result<(), Error> {
        if self.lag == "0" {
            configure(control, LAG, LAG_DEFAULT)?;
        }
        configure(control, REPLICAS, FENCE_REPLICAS)
    }

    fn undo(&self, control: &mut Connection) -> Result<(), Error> {
        configure(control, REPLICAS, &self.replicas)?;
        if self.lag == "0" { configure(control, LAG, &self.lag) } else { Ok(()) }
    }
}

fn configure(control: &mut Connection, name: &str, value: &str) -> Result<(), Error> {
    control.call(&[b"CONFIG", b"SET", name.as_bytes(), value.as_bytes()]).map(drop)
}

/// Starts or renews a pause of writes. Returns false if the source rejects the command.
pub(crate) fn pause(control: &mut Connection, time: Duration) -> Result<bool, Error> {
    let millis = time.as_millis().to_string();
    Ok(if_accepted(control.call(&[b"CLIENT", b"PAUSE", millis.as_bytes(), b"WRITE"]))?.is_some())
}

/// Removes the fence and the pause. Uses a new connection, because the old one may be broken or have replies pending.
pub(crate) fn release(source: &Address, fence: Option<&Fence>, observer: &mut dyn Observer) {
    let release = || {
        let mut control = Connection::open(source)?;
        fence.map_or(Ok(()), |fence| fence.undo(&mut control))?;
        // Like the pause of writes, the command requires Redis 6.2.
        if_accepted(control.call(&[b"CLIENT", b"UNPAUSE"])).map(drop)
    };
    let Some(fence) = fence else {
        // A pause alone ends by itself.
        let _ = release();
        return;
    };
    if let Err(error) = with_retries(release) {
        let what = format!(
            "cannot remove the fence from the source ({error}); if it rejects writes, run CONFIG SET {REPLICAS} {} on \
             it",
            fence.replicas
        );
        observer.event(Event::Warning(what));
    }
}

/// Removes the fence and the pause that a cutover has left, and returns whether there was a fence.
pub(crate) fn remove_leftover(control: &mut Connection) -> Result<bool, Error> {
    // Redis 4.0 knows only the setting's older name.
    let pairs = unless_rejected(control.settings("min-*-to-write"))?.unwrap_or_default();
    let fence = pairs.iter().find(|(_, value)| value == FENCE_REPLICAS);
    if let Some((name, _)) = fence {
        configure(control, name, "0")?;
    }
    // A source without `CONFIG` stays paused instead.
    unless_rejected(control.call(&[b"CLIENT", b"UNPAUSE"]))?;
    Ok(fence.is_some())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;
    use crate::fake::{Fake, Recorder, bulks};

    #[test]
    fn leftover_fence_is_not_restored_as_a_setting() {
        let broke = AtomicBool::new(false);
        let source = Fake::start(move |request| match request {
            "CONFIG GET min-replicas-to-write" => bulks(&[REPLICAS, FENCE_REPLICAS]),
            "CONFIG GET min-replicas-max-lag" => bulks(&[LAG, "0"]),
            // The first attempt to undo the fence loses its connection.
            "CONFIG SET min-replicas-to-write 0" if !broke.swap(true, Ordering::Relaxed) => String::new(),
            _ => "+OK\r\n".into(),
        });
        let mut control = source.connect();
        let fence = Fence::new(&mut control).expect("the settings");
        fence.set(&mut control).expect("a fence");
        let mut events = Recorder(Vec::new());
        release(&source.address, Some(&fence), &mut events);
        assert_eq!(events.0, [""; 0]);
        let expected = [
            "CONFIG SET min-replicas-max-lag 10",
            "CONFIG SET min-replicas-to-write 1000000",
            "CONFIG SET min-replicas-to-write 0",
            "CONFIG SET min-replicas-to-write 0",
            "CONFIG SET min-replicas-max-lag 0",
            "CLIENT UNPAUSE",
        ];
        assert_eq!(source.changes(), expected);
    }
}
