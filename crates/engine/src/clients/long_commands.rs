//! The scripts and other long commands that are running on this node, for the doctor and the readiness check.
//!
//! Invariants: reading the list needs no state lock. Listing a command allocates nothing, because most scripts are short.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_commands::{Args, Command};
use quorate_raft::NodeId;
use smallvec::SmallVec;

use super::registry::ConnectedClient;
use crate::metrics::{IncidentKind, LongCommand};

/// Enough for a script's digest, and to recognise its text.
const ARGUMENT_BYTES_MAX: usize = 64;

/// One place for each thread that has run such a command at the same time.
#[derive(Debug, Default)]
pub(crate) struct LongCommands(Mutex<Vec<Option<Running>>>);

#[derive(Debug)]
struct Running {
    command: &'static Command,
    argument: SmallVec<u8, ARGUMENT_BYTES_MAX>,
    client: Option<Arc<ConnectedClient>>,
    origin: Option<NodeId>,
    since: Instant,
}

/// Keeps a command listed until it is dropped.
pub(crate) struct Listed<'a> {
    all: &'a LongCommands,
    place: usize,
}

impl LongCommands {
    /// Lists a command that is about to run. `origin` is the node that received it, if it comes from the log.
    pub(crate) fn list(
        &self,
        command: &'static Command,
        args: Args<'_>,
        client: Option<Arc<ConnectedClient>>,
        origin: Option<NodeId>,
    ) -> Listed<'_> {
        // The first argument of a container is the subcommand, so no password is copied.
        let first = args.get(1).unwrap_or_default();
        let argument = SmallVec::from(&first[..first.len().min(ARGUMENT_BYTES_MAX)]);
        let running = Running { command, argument, client, origin, since: Instant::now() };
        let mut all = self.0.lock();
        let place = all.iter().position(Option::is_none).unwrap_or(all.len());
        if place == all.len() {
            all.push(None);
        }
        all[place] = Some(running);
        Listed { all: self, place }
    }

    /// Returns the command that has been running longest, if that is long enough to count as slow.
    pub(crate) fn longest(&self) -> Option<LongCommand> {
        let all = self.0.lock();
        let running = all.iter().flatten().min_by_key(|running| running.since)?;
        let elapsed = running.since.elapsed();
        (elapsed >= Duration::from_millis(IncidentKind::SLOW_COMMAND_MS)).then(|| LongCommand {
            name: running.command.full_name().to_ascii_uppercase(),
            is_script: running.command.runs_script,
            argument: running.argument.escape_ascii().to_string(),
            running_ms: u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX),
            origin: running.origin.map(|node| node.0),
            client: running.client.as_ref().map(|client| client.source()),
        })
    }
}

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        self.all.0.lock()[self.place] = None;
    }
}
