//! Compatibility tests for the command line, the settings and the commands.
//!
//! Each test describes the current interface as lines, which [`quorate_testkit::compat`] compares with its list.
//! `tests/cluster/compat.rs` covers HTTP, metrics and `INFO`, which need a running node.
//! `tests/compat/library/` covers the library.

mod commands;
mod program;
