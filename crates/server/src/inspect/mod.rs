//! Read-only views of a running cluster for the admin API and the console: statistics, clients and keys.
//!
//! Invariants:
//! - Keys are read from the state, not through commands. No view changes a key's LRU or LFU data or a statistic, and
//!   none appears in `MONITOR` or `SLOWLOG`.
//! - The state lock is held for one bounded slice at a time.
//! - Every response has a bounded size.

pub(crate) mod clients;
mod escape;
pub(crate) mod keys;
pub(crate) mod largest;
pub(crate) mod preview;
pub(crate) mod stats;
#[cfg(test)]
mod tests;
pub(crate) mod viewer;

use std::collections::BTreeMap;

use quorate_engine::metrics::Reports;

/// Splits the members' reports into those that arrived, and the reasons why the others did not.
fn split_reports<T>(reports: Reports<T>) -> (BTreeMap<u64, T>, BTreeMap<String, String>) {
    let (mut present, mut missing) = (BTreeMap::new(), BTreeMap::new());
    for (node, report) in reports {
        match report {
            Ok(report) => drop(present.insert(node, report)),
            Err(reason) => drop(missing.insert(node.to_string(), reason.to_string())),
        }
    }
    (present, missing)
}
