//! Read-only access to a log of either engine.

use std::{path::Path, sync::Arc};

use super::{LogEngine, LogReader, engine::Recovery, segments, sled_engine::SledEngine};
use crate::{
    corrupt_tail::CorruptTail,
    disk::{Disk, RealDisk},
    error::Error,
};

/// A recovered log and a reader of its entries.
pub(crate) struct Inspection {
    pub(crate) recovery: Recovery,
    pub(crate) reader: Arc<dyn LogReader>,
    pub(crate) corrupt_tail: Option<CorruptTail>,
    /// Corruption that would stop a start. `recovery` describes the log before it.
    pub(crate) corruption: Option<Error>,
}

impl Inspection {
    /// Writes nothing.
    pub(crate) fn of_segments(disk: &dyn Disk) -> Result<Self, Error> {
        segments::inspect(disk)
    }

    /// Writes to the database, so `data_dir` must hold a copy.
    pub(crate) fn of_sled(data_dir: &Path) -> Result<Self, Error> {
        let disk = RealDisk::new(data_dir)
            .map_err(|error| Error::io("open", data_dir.display().to_string(), error))?;
        let (engine, recovery) = SledEngine::open(&(Arc::new(disk) as Arc<dyn Disk>), data_dir)?;
        Ok(Self { recovery, reader: engine.reader(), corrupt_tail: None, corruption: None })
    }
}
