//! The binary and the settings that all tests' nodes run with.

pub(crate) const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");

/// Returns the count for a quick run, or for a long one (`QUORATE_LONG=1`).
pub(crate) fn count(quick: u64, long: u64) -> u64 {
    if std::env::var_os("QUORATE_LONG").is_some_and(|value| value == "1") { long } else { quick }
}

/// Returns the nodes' flags, followed by `more`. A quick run shares its machine with builds, so it gets longer
/// timeouts. A long run uses the defaults.
pub(crate) fn calm(more: &[&'static str]) -> Vec<&'static str> {
    let quick = ["--heartbeat", "100ms", "--election", "800ms", "--hold-max", "25s"];
    let base: &[&str] = if count(0, 1) == 0 { &quick } else { &[] };
    [base, more].concat()
}
