//! Format fixtures: compares what this version writes with what a released version wrote for the same state.
//!
//! The tests of all formats include this file, so that a failure explains the compatibility guarantee. A text fixture
//! has one line per record, with its name and its bytes in hex; `61*300` is a run of 300. `QUORATE_WRITE_FIXTURES=1`
//! writes missing fixtures, and never replaces one.
#![allow(dead_code, reason = "each test uses a part")]

use std::{
    fs,
    path::{Path, PathBuf},
};

/// The explanation that a test prints when the bytes differ.
pub(crate) const PROMISE: &str = "What a released version wrote is opened by every later one, and nodes of neighbouring \
    versions work together. A changed layout needs a new version of its format; this one stays readable, and this fixture \
    as it is. See the rules of versions in docs/formats.md.";

/// Runs of one byte from this length on are abbreviated.
const RUN_BYTES_MIN: usize = 16;

fn path_of(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(file)
}

/// Compares `written` with a binary fixture in the crate's directory, and returns the fixture.
pub(crate) fn check_file(file: &str, written: &[u8]) -> Vec<u8> {
    let path = path_of(file);
    #[allow(clippy::disallowed_methods, reason = "tests of the deterministic crates include this file too")]
    if !path.exists() && std::env::var_os("QUORATE_WRITE_FIXTURES").is_some() {
        fs::create_dir_all(path.parent().expect("a folder")).expect("the folder of fixtures");
        fs::write(&path, written).expect("a writable fixture");
    }
    let kept = fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    assert_same(file, &kept, written);
    kept
}

/// Compares records with those of a text fixture, and returns the fixture's records in order.
pub(crate) fn check(file: &str, written: &[(impl AsRef<str>, Vec<u8>)]) -> Vec<Vec<u8>> {
    if !path_of(file).exists() {
        let line =
            |(name, bytes): &(_, Vec<u8>)| format!("{} {}\n", AsRef::<str>::as_ref(name), to_text(bytes));
        check_file(file, written.iter().map(line).collect::<String>().as_bytes());
    }
    let kept = records(file);
    for (name, bytes) in written {
        let record = kept.iter().find(|(kept, _)| kept == name.as_ref());
        let (_, kept) = record.unwrap_or_else(|| panic!("{file} has no {}. {PROMISE}", name.as_ref()));
        assert_same(&format!("{file}, {}", name.as_ref()), kept, bytes);
    }
    assert_eq!(kept.len(), written.len(), "{file} has records that are not written any more. {PROMISE}");
    kept.into_iter().map(|(_, bytes)| bytes).collect()
}

/// Returns the names and bytes of a text fixture's records.
pub(crate) fn records(file: &str) -> Vec<(String, Vec<u8>)> {
    let path = path_of(file);
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let record = |line: &str| {
        let (name, bytes) = line.split_once(' ').expect("a name and bytes");
        (name.to_owned(), from_text(bytes))
    };
    text.lines().map(record).collect()
}

fn assert_same(what: &str, kept: &[u8], written: &[u8]) {
    if kept != written {
        let at = kept.iter().zip(written).take_while(|(kept, written)| kept == written).count();
        panic!("{what} is written with other bytes, from byte {at} on. {PROMISE}");
    }
}

fn to_text(bytes: &[u8]) -> String {
    let run = |run: &[u8]| match run.len() {
        RUN_BYTES_MIN.. => format!(" {:02x}*{} ", run[0], run.len()),
        _ => run.iter().map(|byte| format!("{byte:02x}")).collect(),
    };
    let text: String = bytes.chunk_by(|a, b| a == b).map(run).collect();
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn from_text(text: &str) -> Vec<u8> {
    let byte = |digits: &str| u8::from_str_radix(digits, 16).expect("hexadecimal digits");
    let part = |part: &str| match part.split_once('*') {
        Some((digits, times)) => vec![byte(digits); times.parse().expect("a number")],
        None => (0..part.len()).step_by(2).map(|at| byte(&part[at..at + 2])).collect(),
    };
    text.split(' ').filter(|text| !text.is_empty()).flat_map(part).collect()
}

/// Gives a keyspace's header an earlier version, and returns other blocks unchanged. Later versions only add records.
pub(crate) fn as_keyspace_version(mut block: Vec<u8>, version: u8) -> Vec<u8> {
    if block.starts_with(b"\x01QKEY") {
        block[5] = version;
    }
    block
}
