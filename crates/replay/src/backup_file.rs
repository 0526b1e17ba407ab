//! Explains why a backup file cannot be used.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::anyhow;
use quorate_recovery::backup::BackupError;

use crate::{Code, Failure};

/// Classifies the error of a backup file, with a hint if it is a file of another kind.
pub fn backup_failure(file: &Path, error: BackupError) -> Failure {
    if error.is_other_file() {
        let found = identify_file(file).unwrap_or("expected a file written by `quorate backup`");
        return Failure::new(Code::Failed, anyhow!("{} is not a Quorate backup: {found}", file.display()));
    }
    let code = match &error {
        BackupError::NotAPeer(_) => Code::Usage,
        BackupError::NotEmpty(_) | BackupError::OtherCluster { .. } => Code::Refused,
        _ if quorate_recovery::backup::is_in_use(&error) => Code::Refused,
        BackupError::Storage(_) | BackupError::State { .. } => Code::Failed,
    };
    Failure::new(code, error.into())
}

/// Recognizes a file that is not a backup by its first bytes, and returns a hint on what to do with it.
fn identify_file(file: &Path) -> Option<&'static str> {
    const KINDS: &[(&[u8], &str)] = &[
        (b"REDIS", "it is a Redis RDB file; load it with `quorate import`"),
        (b"VALKEY", "it is a Valkey RDB file; load it with `quorate import`"),
        (b"*", "it looks like a Redis append-only file; load it with `quorate import`"),
        (b"file ", "it looks like a Redis AOF manifest; load it with `quorate import`"),
        (b"\x1f\x8b", "it is compressed; decompress it with gunzip"),
        (b"\x28\xb5\x2f\xfd", "it is compressed; decompress it with unzstd"),
        (b"\xfd7zXZ", "it is compressed; decompress it with unxz"),
        (b"BZh", "it is compressed; decompress it with bunzip2"),
    ];
    let mut head = Vec::new();
    File::open(file).ok()?.take(8).read_to_end(&mut head).ok()?;
    if head.is_empty() {
        return Some("it is empty");
    }
    KINDS.iter().find(|(begins, _)| head.starts_with(begins)).map(|(_, kind)| *kind)
}
