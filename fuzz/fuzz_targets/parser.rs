//! The coverage-guided fuzz target. `QUORATE_PARSER` selects the parser.
//!
//! There is one target for all parsers, since each would link the whole product.
#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;

type Accepts = fn(&[u8]) -> bool;

/// The entry points, by the names that their tests use.
const PARSERS: &[(&str, Accepts)] = &[
    ("archive-body", quorate_archive::fuzzing::body),
    ("archive-credentials", quorate_archive::fuzzing::credentials),
    ("archive-file", quorate_archive::fuzzing::file),
    ("archive-listing", quorate_archive::fuzzing::listing),
    ("archive-location", quorate_archive::fuzzing::location),
    ("archive-page", quorate_archive::fuzzing::page),
    ("archive-sealed-file", quorate_archive::fuzzing::sealed_file),
    ("commands-pattern", quorate_commands::fuzzing::pattern),
    ("commands-declared", quorate_commands::fuzzing::declared_file),
    ("commands-library", quorate_commands::fuzzing::library),
    ("commands-payload", quorate_commands::fuzzing::payload),
    ("commands-requests", quorate_commands::fuzzing::requests),
    ("commands-setting", quorate_commands::fuzzing::setting),
    ("commands-state", quorate_commands::fuzzing::state),
    ("history-history", quorate_history::fuzzing::history),
    ("migrate-address", quorate_migrate::fuzzing::address),
    ("migrate-log", quorate_migrate::fuzzing::log),
    ("migrate-manifest", quorate_migrate::fuzzing::manifest),
    ("migrate-rdb", quorate_migrate::fuzzing::rdb),
    ("migrate-redis-conf", quorate_migrate::fuzzing::redis_conf),
    ("node-entry", quorate_engine::fuzzing::entry),
    ("node-head", quorate_engine::fuzzing::head),
    ("node-message", quorate_engine::fuzzing::message),
    ("node-restores", quorate_recovery::fuzzing::restores),
    ("node-served-entries", quorate_engine::fuzzing::served_entries),
    ("raft-frames", quorate_raft::fuzzing::frames),
    ("raft-handshakes", quorate_raft::fuzzing::handshakes),
    ("raft-memberships", quorate_raft::fuzzing::memberships),
    ("raft-messages", quorate_raft::fuzzing::messages),
    ("resp-numbers", quorate_resp::fuzzing::numbers),
    ("resp-requests", quorate_resp::fuzzing::requests),
    ("resp-values", quorate_resp::fuzzing::values),
    ("script-code", quorate_script::fuzzing::code),
    ("script-json", quorate_script::fuzzing::json),
    ("script-msgpack", quorate_script::fuzzing::msgpack),
    ("script-structure", quorate_script::fuzzing::structure),
    ("server-address", quorate_server::fuzzing::address),
    ("server-binds", quorate_server::fuzzing::binds),
    ("server-pattern", quorate_server::fuzzing::pattern),
    ("storage-sealed-segment", quorate_storage::fuzzing::sealed_segment),
    ("storage-sealed-snapshot", quorate_storage::fuzzing::sealed_snapshot),
    ("storage-segment", quorate_storage::fuzzing::segment),
    ("storage-snapshot", quorate_storage::fuzzing::snapshot),
    ("storage-structure", quorate_storage::fuzzing::structure),
];

static ACCEPTS: LazyLock<Accepts> = LazyLock::new(|| {
    let wanted = std::env::var("QUORATE_PARSER").unwrap_or_default();
    let found = PARSERS.iter().find(|(name, _)| *name == wanted);
    let names: Vec<_> = PARSERS.iter().map(|(name, _)| *name).collect();
    found.unwrap_or_else(|| panic!("QUORATE_PARSER is one of {}", names.join(", "))).1
});

fuzz_target!(|bytes: &[u8]| {
    ACCEPTS(bytes);
});
