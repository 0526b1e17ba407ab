//! The commands that the clients of all nodes send, and the errors that they get. Neither holds any data.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

use quorate_engine::Node;
use quorate_engine::metrics::Outcomes;
use quorate_engine::session::{Backend as _, ServerContext};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{add_section, collect_section};

const SECTION: &str = "commands";
const OTHER_CODES: &str = "other";

/// The counters of all nodes, each since the node's start or its last `CONFIG RESETSTAT`.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub(crate) struct CommandTable {
    /// The commands that were used, by name.
    pub(super) commands: BTreeMap<String, CommandCounters>,
    /// Error replies by code. The codes that scripts define are summed as `other`.
    pub(super) errors: BTreeMap<String, u64>,
    /// Why a node's counters are missing, by node id.
    missing: BTreeMap<String, String>,
}

/// The fields are those of `INFO commandstats`.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub(crate) struct CommandCounters {
    pub(super) calls: u64,
    /// The execution time of all calls, without replication.
    total_us: u64,
    /// Calls that were rejected before they ran.
    rejected: u64,
    /// Calls that ran and replied with an error.
    pub(super) failed: u64,
}

pub(super) fn register(node: &Node) {
    add_section(node, SECTION, |node, ()| local(node.context()));
}

/// Sums the counters of the nodes that reply in time.
pub(crate) async fn collect(node: &Node) -> CommandTable {
    let (tables, missing) = collect_section::<CommandTable>(node, SECTION, ()).await;
    let mut sum = CommandTable { missing, ..CommandTable::default() };
    let add = |sum: &mut u64, count: u64| *sum = sum.saturating_add(count);
    for table in tables.into_values() {
        for (name, counters) in table.commands {
            let sum = sum.commands.entry(name).or_default();
            add(&mut sum.calls, counters.calls);
            add(&mut sum.total_us, counters.total_us);
            add(&mut sum.rejected, counters.rejected);
            add(&mut sum.failed, counters.failed);
        }
        for (code, count) in table.errors {
            add(sum.errors.entry(code).or_default(), count);
        }
    }
    sum
}

pub(super) fn local(context: &ServerContext) -> CommandTable {
    let mut table = CommandTable::default();
    for stats in context.stats.used() {
        let counters = CommandCounters {
            calls: stats.calls.load(Relaxed),
            total_us: stats.micros.load(Relaxed),
            rejected: stats.rejected.load(Relaxed),
            failed: stats.failed.load(Relaxed),
        };
        table.commands.insert(stats.command.full_name(), counters);
    }
    for (code, count) in context.stats.errors() {
        let code = Outcomes::ERROR_CODES.split(' ').find(|known| *known == code).unwrap_or(OTHER_CODES);
        *table.errors.entry(code.to_owned()).or_default() += count;
    }
    table
}
