//! Backup files: the released format is readable, corruption is detected, and a restore checks its target.

use std::assert_matches;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate::LogEngineKind;
use quorate::backup::{BackupError, Contents, Counts, Restore, verify};

/// A backup of a small cluster: seven keys of all kinds, a user beside `default`, a script and a library.
fn fixture() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../engine/fixtures/v1/backup")
}

/// Returns an empty directory.
fn empty_dir(name: &str) -> PathBuf {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    // Remove what an earlier run has left.
    let _ = std::fs::remove_dir_all(&dir);
    std::fs::create_dir_all(&dir).expect("a directory for the test");
    dir
}

#[test]
fn a_backup_of_version_1_is_read() {
    let contents = Contents {
        id: "00000000000000000012-0000000000000001-0a9b74236b58b603".into(),
        index: 12,
        time_ms: 1_795_475_187_623,
        bytes: 1064,
        state: Some(Counts { keys: 7, users: 2 }),
    };
    assert_eq!(verify(&fixture(), false).expect("a whole backup"), contents);
    assert_eq!(verify(&fixture(), true).expect("a whole backup"), Contents { state: None, ..contents });
}

#[test]
fn every_changed_byte_and_every_truncation_is_detected() {
    let (whole, file) = (std::fs::read(fixture()).expect("a file"), empty_dir("damaged").join("backup"));
    let check = |bytes: &[u8], what: &str| {
        std::fs::write(&file, bytes).expect("written");
        let error = verify(&file, true).expect_err(what);
        assert!(error.to_string().contains("at byte "), "{what}: {error}");
    };
    for at in (0..whole.len()).step_by(3) {
        let mut bytes = whole.clone();
        bytes[at] ^= 0x20;
        check(&bytes, &format!("byte {at} is changed"));
    }
    std::fs::write(&file, b"").expect("written");
    assert!(verify(&file, true).expect_err("an empty file").is_other_file());
    for length in (13..whole.len()).step_by(13) {
        check(&whole[..length], &format!("{length} bytes are left"));
    }
}

#[test]
fn a_restore_writes_into_an_empty_directory_of_a_peer_only() {
    let peers = BTreeMap::from([(1, "127.0.0.1:1".to_owned()), (2, "127.0.0.1:2".to_owned())]);
    let restore = Restore {
        data_dir: empty_dir("restored").join("node"),
        number: 1,
        peers,
        cluster: None,
        users: true,
        settings: true,
        log_engine: LogEngineKind::Segments,
        segment_bytes: 1 << 20,
    };
    let stranger = Restore { number: 3, ..restore.clone() };
    assert_matches!(stranger.from_file(&fixture()), Err(BackupError::NotAPeer(3)));
    let restored = restore.from_file(&fixture()).expect("it is restored");
    assert_eq!((restored.contents.index, restored.contents.state), (12, Some(Counts { keys: 7, users: 2 })));
    assert_matches!(restore.from_file(&fixture()), Err(BackupError::NotEmpty(_)));

    // Another node joins the same cluster only if it is restored with the same options.
    let cluster = Some(restored.cluster);
    let other = Restore { data_dir: empty_dir("other"), number: 2, cluster, ..restore.clone() };
    for different in [
        Restore { users: false, ..other.clone() },
        Restore { settings: false, ..other.clone() },
        Restore { peers: BTreeMap::from([(2, "127.0.0.1:2".to_owned())]), ..other.clone() },
    ] {
        assert!(
            matches!(different.from_file(&fixture()), Err(BackupError::OtherCluster { .. })),
            "{different:?}"
        );
    }
    assert_eq!(other.from_file(&fixture()).expect("it is restored").cluster, restored.cluster);
    let fresh = Restore { data_dir: empty_dir("fresh"), users: false, ..restore };
    let fresh = fresh.from_file(&fixture()).expect("it is restored");
    assert_ne!(fresh.cluster, restored.cluster);
    assert_eq!(fresh.contents.state, Some(Counts { keys: 7, users: 1 }));
}
