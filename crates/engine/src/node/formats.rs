//! The versions of all disk and wire formats, for display to operators.

use quorate_machine::log::batch;
use quorate_machine::state::machine;

/// Name and version of each format, as `docs/formats.md` lists them.
pub const FORMATS: [(&str, u32); 8] = [
    ("log entry", batch::FORMAT_VERSION as u32),
    ("segment of the log", quorate_storage::LOG_FORMAT_VERSION),
    ("snapshot file", quorate_storage::SNAPSHOT_FORMAT_VERSION),
    ("snapshot: head of the machine", machine::HEAD_FORMAT as u32),
    ("snapshot: settings", quorate_commands::STATE_VERSION as u32),
    ("snapshot: keyspace", quorate_keyspace::FORMAT_VERSION as u32),
    ("membership", quorate_raft::MEMBERSHIP_VERSION as u32),
    ("peer protocol", quorate_raft::PROTOCOL_VERSION as u32),
];
