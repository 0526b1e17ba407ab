//! The setting `restore-from`: what a starting node restores if its whole cluster is blank.

use std::path::Path;
use std::sync::Arc;

use anyhow::anyhow;
use quorate_recovery::{Lineage, RestoreReport, RestoreSource, Stage};
use quorate_settings::ClusterId;

use crate::{
    ArchiveSource, Code, Failure, Moment, Progress, ProgressStyle, backup_failure, stage_archive, summary,
};

/// The settings of a restore at startup.
pub struct RestoreFrom {
    /// An archive's location, or a backup file.
    pub from: String,
    /// How to reach the archive.
    pub options: quorate_archive::Options,
    /// The cluster to restore, if the archive holds several.
    pub cluster: Option<ClusterId>,
    /// The moment to restore. A relative time is already fixed, so a retry restores the same state.
    pub moment: Moment,
}

impl RestoreFrom {
    /// Returns the source for the node's configuration.
    pub fn into_source(self) -> RestoreSource {
        Arc::new(move |stage, report| {
            self.stage(stage, &report).map_err(|failure| failure.to_string().into())
        })
    }

    fn stage(&self, stage: &Stage, report: &RestoreReport) -> Result<Option<Lineage>, Failure> {
        let RestoreFrom { from, options, cluster, moment } = self;
        let file = Path::new(from);
        let is_whole = *moment == Moment::Latest && cluster.is_none();
        let (lineage, contents) = if file.is_file() {
            if !is_whole {
                return Err(Failure::new(
                    Code::Usage,
                    anyhow!("restore-to and restore-cluster apply only to an archive, and {from} is a file"),
                ));
            }
            report(format!("all nodes are empty; restoring the backup file {from}"));
            stage.stage_backup(file).map_err(|error| backup_failure(file, error))?
        } else {
            let source = ArchiveSource::open(from, options, *cluster, moment)?;
            if source.is_empty() {
                // An operator who names a moment or a cluster expects data.
                return match is_whole {
                    true => Ok(None),
                    false => {
                        Err(anyhow!("restore-to or restore-cluster is set, but the archive is empty").into())
                    }
                };
            }
            report(format!("all nodes are empty; restoring the archive to {moment}"));
            let log = report.clone();
            let mut progress = Progress::new(ProgressStyle::Log, move |line| log(line.to_owned()));
            let restored = stage_archive(&source, moment, stage, &mut progress)?;
            (restored.lineage, restored.contents)
        };
        report(summary(lineage, &contents));
        Ok(Some(lineage))
    }
}
