//! Read-only views of a running cluster for the admin API and the console: statistics, commands, clients and keys.
//!
//! Invariants:
//! - Keys are read from the state, not through commands. No view changes a key's LRU or LFU data or a statistic, and
//!   none appears in `MONITOR` or `SLOWLOG`.
//! - The state lock is held for one bounded slice at a time.
//! - Every response has a bounded size.

pub(crate) mod bug_report;
pub(crate) mod clients;
pub(crate) mod commands;
mod escape;
pub(crate) mod history;
pub(crate) mod hot_keys;
pub(crate) mod keys;
pub(crate) mod largest;
mod prefixes;
pub(crate) mod preview;
pub(crate) mod stats;
#[cfg(test)]
mod tests;
pub(crate) mod viewer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use quorate_engine::Node;
use quorate_engine::metrics::Reports;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::ServeOptions;

/// How long a member may take to send its part of a view.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Lets all members request this node's part of the views. Returns the task that records its history.
pub(crate) fn register(node: &Node, options: &ServeOptions) -> impl Future<Output = ()> + use<> {
    bug_report::register(node, options);
    clients::register(node);
    commands::register(node);
    hot_keys::register(node);
    history::register(node)
}

/// Adds a report section. `build` may take milliseconds, so it does not run on Raft's runtime.
fn add_section<A: DeserializeOwned + Default, T: Serialize>(
    node: &Node,
    name: &'static str,
    build: impl Fn(&Node, A) -> T + Send + Sync + 'static,
) {
    let build = Arc::new(build);
    node.add_report_section(name, move |node, argument| {
        let build = Arc::clone(&build);
        let run =
            move || serde_json::to_value(build(&node, serde_json::from_value(argument).unwrap_or_default()));
        async { tokio::task::spawn_blocking(run).await.ok().and_then(Result::ok).unwrap_or_default() }.boxed()
    });
}

/// Requests a section from all members. Returns the reports that arrived, and the reasons why the others did not.
async fn collect_section<T: DeserializeOwned>(
    node: &Node,
    name: &str,
    argument: impl Serialize,
) -> (BTreeMap<u64, T>, BTreeMap<String, String>) {
    let argument = serde_json::to_value(argument).unwrap_or_default();
    split_reports(node.collect_reports(name, argument, REPORT_TIMEOUT).await)
}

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
