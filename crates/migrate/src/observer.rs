//! Progress reporting. The working thread calls an [`Observer`] frequently, and the observer decides how often to show
//! something.

use crate::Error;

/// The current stage of an import or export.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Stage {
    /// Keys are checked before anything is written.
    Check,
    /// Data is read and written to the target.
    #[default]
    Load,
    /// The source's stream of commands is followed.
    Follow,
    /// Both sides are compared.
    Compare,
    /// Deferred expiries are restored.
    Restore,
    /// The target of an export saves the data.
    Save,
}

impl Stage {
    /// Returns its name in JSON output.
    pub fn name(self) -> &'static str {
        match self {
            Stage::Check => "look",
            Stage::Load => "load",
            Stage::Follow => "follow",
            Stage::Compare => "compare",
            Stage::Restore => "restore",
            Stage::Save => "save",
        }
    }
}

/// Progress counters.
#[derive(Debug, Clone, Copy, Default)]
pub struct Progress {
    /// The current stage.
    pub stage: Stage,
    /// Keys that were read, or compared.
    pub keys: u64,
    /// Bytes of the source that were read.
    pub bytes: u64,
    /// Bytes of the source, where that is known.
    pub bytes_total: Option<u64>,
    /// Commands of the source's stream that were applied.
    pub commands: u64,
    /// The replication lag at the last poll.
    pub lag_bytes: Option<u64>,
}

/// A message for the user.
#[derive(Debug, Clone)]
pub enum Event {
    /// Information.
    Note(String),
    /// A problem that needs the user's attention.
    Warning(String),
}

/// Receives progress and events.
pub trait Observer {
    /// Reports progress; called frequently.
    ///
    /// # Errors
    /// [`Error::Interrupted`] stops the work.
    fn progress(&mut self, progress: &Progress) -> Result<(), Error>;
    /// Reports an event.
    fn event(&mut self, event: Event);
    /// Whether to cut over now; polled frequently.
    fn wants_cut_over(&mut self) -> bool {
        false
    }
}
