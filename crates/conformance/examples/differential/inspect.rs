//! Inspection of the whole state with read commands.

use quorate_conformance::random::{FAMILIES, Step};

/// Commands that reveal all of a key. Those for other types fail, and the errors are compared too.
const INSPECTIONS: &[&str] = &[
    "TYPE k",
    "OBJECT ENCODING k",
    "PEXPIRETIME k",
    "GET k",
    "LRANGE k 0 -1",
    "SMEMBERS k",
    "ZRANGE k 0 -1 WITHSCORES",
    "HGETALL k",
    "XINFO STREAM k FULL COUNT 0",
];

/// Reads every key of both databases.
pub(crate) fn state() -> Step {
    let words =
        |line: &str| -> Vec<Vec<u8>> { line.split(' ').map(|word| word.as_bytes().to_vec()).collect() };
    let mut step = Vec::new();
    for db in ["SELECT 1", "SELECT 0"] {
        step.extend([words(db), words("DBSIZE"), words("KEYS *")]);
        for key in FAMILIES.iter().copied().flatten() {
            for inspection in INSPECTIONS {
                let with_key = |arg: Vec<u8>| if arg == b"k" { key.to_vec() } else { arg };
                step.push(words(inspection).into_iter().map(with_key).collect());
            }
        }
    }
    step
}
