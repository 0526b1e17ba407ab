//! `quorate recover`: a backup from the data directory of a stopped node.
//!
//! Invariants: nothing is written inside the data directory; a file under the requested name is complete and on the disk.

use std::fs::{self, DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use quorate_recovery::{RecoverError, Recovered, Recovery};
use serde_json::json;

use crate::backup::{check_target, print_backup, publish, with_suffix};
use crate::exit::{Code, Failure};
use crate::{output, usage};

/// Arguments of `quorate recover`.
#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// The data directory of a stopped node, or a quarantine (aside-N) of any node. It is not modified.
    data_dir: PathBuf,
    /// The backup to write. It must not exist yet.
    file: PathBuf,
    /// Exclude the log entry with this index and all later entries.
    #[arg(long, value_name = "INDEX")]
    before: Option<u64>,
    /// Replace the file if it exists.
    #[arg(long)]
    force: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: &RecoverArgs) -> Result<(), Failure> {
    check_target(&args.file, args.force)?;
    let data_dir = fs::canonicalize(&args.data_dir)
        .with_context(|| format!("cannot open {}", args.data_dir.display()))?;
    let cannot_write = || format!("cannot write {}", args.file.display());
    let parent = args.file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    if fs::canonicalize(parent).with_context(cannot_write)?.starts_with(&data_dir) {
        return Err(usage(format!(
            "{} is inside the data directory; choose a file outside it",
            args.file.display()
        )));
    }
    // The scratch directory holds all data and password hashes.
    let scratch = with_suffix(&args.file, &format!(".part-{}", std::process::id()));
    DirBuilder::new().mode(0o700).create(&scratch).with_context(cannot_write)?;
    let recovered = recover(args, &scratch).and_then(|recovered| {
        fs::set_permissions(&recovered.file, Permissions::from_mode(0o600))
            .and_then(|()| publish(&recovered.file, &args.file))
            .with_context(cannot_write)?;
        Ok(recovered)
    });
    // Only copies are left in it.
    let _ = fs::remove_dir_all(&scratch);
    report(args, &recovered?)
}

fn recover(args: &RecoverArgs, scratch: &Path) -> Result<Recovered, Failure> {
    let failure = |error: RecoverError| {
        let code = if matches!(error, RecoverError::Running(_)) { Code::Refused } else { Code::Failed };
        Failure::new(
            code,
            anyhow::Error::from(error).context(format!("cannot recover {}", args.data_dir.display())),
        )
    };
    let recovery = Recovery::open(&args.data_dir, scratch).map_err(failure)?;
    if let Some(index) = recovery.died_at().filter(|index| args.before.is_none_or(|before| *index < before)) {
        output::note(&format!(
            "quorate: the node last crashed while applying entry {index}; if this command crashes too, \
             add --before {index}\n"
        ));
    }
    recovery.write(args.before).map_err(failure)
}

fn report(args: &RecoverArgs, recovered: &Recovered) -> Result<(), Failure> {
    let Recovered { contents, committed, last, has_corrupt_end, .. } = recovered;
    let more = json!({ "committed": committed, "last": last, "corrupt_end": has_corrupt_end });
    print_backup(args.json, &args.file, contents, more)?;
    if args.json {
        return Ok(());
    }
    let index = contents.index;
    if index > *committed {
        output::line(&format!(
            "entries {} to {index} are included, but this node did not know whether they were committed; --before {0} \
             leaves them out",
            committed + 1
        ));
    }
    if *last > index {
        output::line(&format!("entries {} to {last} of the log are left out", index + 1));
    }
    if *has_corrupt_end {
        output::line(&format!(
            "the log is corrupt after entry {last}; another node's directory may hold more"
        ));
    }
    Ok(())
}
