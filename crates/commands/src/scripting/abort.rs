//! Aborted scripts: the rollback of their effects, and the error that the client gets.
//!
//! Redis never stops a script that has written, and applications rely on that. So a script that hits one of Quorate's own
//! limits must have no effect at all.
//!
//! A script's commands can change the keyspace, pending deliveries (`FLUSHDB`, `SWAPDB`), the batch's notifications and its
//! random numbers. Everything else that they cause, such as serving blocked clients, tracking and the feed of Redis
//! replicas, follows from those after the script has ended.

use quorate_keyspace::{CowTree, JournalCharge, Rng};
use quorate_script::{Abort, Limits};

use crate::blocking::deliveries::DeliveryItem;
use crate::{Error, LocalNode, State, Write};

/// The point before a script's first command.
pub(super) struct Checkpoint {
    notifications: usize,
    rng: Rng,
    deliveries: CowTree<DeliveryItem>,
}

impl Checkpoint {
    /// Starts the keyspace's journal. The caller ends it with [`Checkpoint::commit`] or [`Checkpoint::roll_back`].
    pub(super) fn new(write: &mut Write<'_>) -> Checkpoint {
        let is_by_part = write.state.feature_level >= State::JOURNAL_BY_PART;
        write.state.keyspace.begin_journal(if is_by_part {
            JournalCharge::ByPart
        } else {
            JournalCharge::ByChange
        });
        let deliveries = write.state.deliveries.capture();
        Checkpoint { notifications: write.events.len(), rng: write.rng.clone(), deliveries }
    }

    pub(super) fn commit(self, write: &mut Write<'_>) {
        write.state.keyspace.commit();
    }

    pub(super) fn roll_back(self, write: &mut Write<'_>) {
        write.state.keyspace.roll_back();
        write.state.deliveries.restore(self.deliveries);
        write.events.truncate(self.notifications);
        *write.rng = self.rng;
    }
}

/// The effect that an aborted script had.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    None,
    /// Its writes were committed when it called a command whose reply depends on the node's version.
    Committed,
}

/// Counts an aborted script on `node`, and returns its reply. `cause` is the error of the command that hit a limit, for [`Abort::Host`].
pub(super) fn report(
    node: Option<&dyn LocalNode>,
    abort: Abort,
    cause: Option<&Error>,
    limits: Limits,
    effect: Effect,
) -> Error {
    const SPLIT: &str = "Split the work into several calls";
    const CEILING: &str =
        "Process less at a time, give the voters more memory, or run quorate backup and delete data";
    if let Some(node) = node {
        node.script_aborted();
        if effect == Effect::None {
            node.script_rolled_back();
        }
    }
    let (code, reason, remedy): (_, String, String) = match (abort, cause) {
        (Abort::Steps, _) => (
            "ERR",
            format!("it exceeded its budget of {} steps", limits.steps_max),
            format!("{SPLIT}, or raise 'script-max-steps'"),
        ),
        (Abort::Memory, _) => (
            "ERR",
            format!("it exceeded the Lua memory limit of {} MiB", limits.memory_bytes_max >> 20),
            SPLIT.into(),
        ),
        (Abort::Ceiling, _) | (Abort::Host, None | Some(Error::MemoryCeiling)) => {
            ("OOM", "it needs more memory than the cluster's memory ceiling leaves".into(), CEILING.into())
        }
        (Abort::ResultSize, _) => (
            "OOM",
            "its result is larger than the cluster's memory ceiling allows".into(),
            "Return less at a time".into(),
        ),
        (Abort::Depth, _) => (
            "ERR",
            "a pattern or a MessagePack value is nested too deeply".into(),
            "Reduce the nesting".into(),
        ),
        (Abort::Host, Some(Error::OutOfMemory)) => (
            "OOM",
            "it added too much data beyond the memory limit".into(),
            format!("{SPLIT}, or raise 'maxmemory'"),
        ),
        (Abort::Host, Some(cause)) => {
            ("ERR", format!("a command exceeded a size limit ({cause})"), SPLIT.into())
        }
    };
    let effect = match effect {
        Effect::None => "nothing was changed",
        Effect::Committed => "its writes before COMMAND, HELP or LOLWUT have taken effect",
    };
    Error::text(format!("{code} Script aborted: {reason}; {effect}. {remedy}"))
}
