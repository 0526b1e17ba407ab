//! Decides how many of the pending requests form the next group.
//!
//! - Apply cannot pause in the middle of a group, so the replies to its reads must fit into memory together.
//! - Changes of subscriptions end their group, because their confirmations are pushes, which follow its replies. They
//!   share it with no write, which a full disk could reject.

use quorate_commands::{Args, Command, Read, Route, State, Work, work_bytes};
use quorate_keyspace::DbIndex;
use quorate_resp::{Protocol, Reply, Request};

use super::Session;
use super::backend::Backend;
use super::execute::{ArgList, GROUP_READS_MAX, OUTPUT_BYTES_PAUSE};
use super::pending::{read_count, request_bytes};
use crate::requests::disk_admission::writes;
use crate::requests::group::Slot;

/// A reply that cannot exceed this is never measured.
const MEASURED_BYTES_MIN: usize = 32 * 1024;
/// The reads that may follow a write in its group although apply holds the state, so that they cannot be measured.
const UNMEASURED_READS_MIN: usize = 8;

/// What a group puts into the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Content {
    /// Nothing: the reads before the first write do not fit into a group.
    #[default]
    Nothing,
    Writes,
    Subscriptions,
}

/// The next group.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Plan {
    pub(super) content: Content,
    pub(super) slots: usize,
    /// The client's commands, with each one of a transaction.
    pub(super) commands: usize,
    pub(super) reads: usize,
    pub(super) request_bytes: usize,
    /// The expected size of the replies to its reads.
    pub(super) reply_bytes: usize,
}

impl Plan {
    /// Returns how many of [`GROUP_REQUESTS_MAX`](super::GROUP_REQUESTS_MAX) it takes. A transaction has a slot for each of
    /// its commands only if replies are on.
    pub(super) fn requests(&self) -> usize {
        self.slots.max(self.commands)
    }
}

/// The keys of large writes, with their sizes. The state cannot show those values before the writes are applied.
#[derive(Debug, Default)]
pub(super) struct LargeWrites(Vec<(Box<[u8]>, usize)>);

impl LargeWrites {
    /// Finds them in slots whose requests have `request_bytes` together. The keys of a write share its size equally.
    pub(super) fn of(slots: &[Slot], request_bytes: usize) -> LargeWrites {
        let mut large = LargeWrites::default();
        if request_bytes <= MEASURED_BYTES_MIN {
            return large;
        }
        for (_, command, request) in
            writes(slots).filter(|(.., request)| request.frame_bytes() > MEASURED_BYTES_MIN)
        {
            let args: ArgList<'_> = request.args().collect();
            let keys = quorate_commands::keys(command, Args::new(&args)).unwrap_or_default();
            let bytes = request.frame_bytes() / keys.len().max(1);
            if bytes > MEASURED_BYTES_MIN {
                large.0.extend(keys.iter().map(|key| (args[key.index].into(), bytes)));
            }
        }
        large
    }

    /// Returns the size of the largest write to a key that this read names.
    fn bytes_for(&self, read: &Request) -> usize {
        let named = self.0.iter().filter(|(key, _)| read.args().skip(1).any(|argument| argument == &**key));
        named.map(|(_, bytes)| *bytes).max().unwrap_or(0)
    }
}

impl<B: Backend> Session<B> {
    /// The expected replies that one group may have, and all submitted groups together before the session waits.
    pub(super) fn reply_bytes_max(&self) -> usize {
        let own = self.client.memory.node.reply_allowance_bytes();
        own.min(self.backend.context().memory.group_reply_bytes_max())
    }

    /// Expects replies like those of the last group. Reads that may return a large value are measured too.
    pub(super) fn plan_group(&self, bytes_max: usize) -> Plan {
        let slots = self.pending.slots();
        let usual = self.pending.read_reply_bytes();
        let memory = &self.backend.context().memory;
        // The reads that are not measured must fit together, also near the memory ceiling.
        let negligible = MEASURED_BYTES_MIN.min(memory.group_reply_bytes_max() / GROUP_READS_MAX);
        let small = (bytes_max / (2 * GROUP_READS_MAX)).max(negligible);
        let largest = memory.largest_entry_bytes();
        let pending = LargeWrites::of(slots, self.pending.bytes());
        let written = |read: &Request| {
            let submitted = self.submitted.groups().map(|group| group.large_writes.bytes_for(read));
            submitted.fold(pending.bytes_for(read), usize::max)
        };
        let mut may_be_large = false;
        let unmeasured = plan(slots, bytes_max, usual, |_, _, request, _| {
            may_be_large |= largest.saturating_mul(request.len()) > small;
            written(request)
        });
        if !may_be_large {
            return unmeasured;
        }
        let measured = self.backend.try_with_state(|state| {
            plan(slots, bytes_max, usual, |db, command, request, _| {
                let args: ArgList<'_> = request.args().collect();
                let args = Args::new(&args);
                let at_most = work_bytes(state, db, command, args);
                let stored =
                    if at_most <= small { 0 } else { measure(state, db, command, args).unwrap_or(at_most) };
                stored.max(written(request))
            })
        });
        measured.unwrap_or_else(|| {
            plan(slots, bytes_max, usual, |_, command, request, is_leading| {
                let args: ArgList<'_> = request.args().collect();
                let keys = quorate_commands::keys(command, Args::new(&args)).map_or(1, |keys| keys.len());
                let at_most = largest.saturating_mul(keys);
                // A read before the first write can take the read path, which costs no further commit. Later ones share a
                // group for as long as the worst case fits into memory.
                let may_share =
                    !is_leading && at_most <= memory.group_reply_bytes_max() / (UNMEASURED_READS_MIN / 2);
                let expected =
                    if may_share { at_most.min(bytes_max / UNMEASURED_READS_MIN) } else { at_most };
                expected.max(written(request))
            })
        })
    }
}

/// Returns whether a read costs little more than producing its reply.
pub fn is_plain_read(command: &Command) -> bool {
    command.cost.work == Work::Accounted && !command.keys.is_empty() && !command.runs_script
}

/// Takes slots while their replies fit into `bytes_max`. `size` gives that of a [plain read](is_plain_read), and is told
/// whether it precedes the first write.
fn plan(
    slots: &[Slot],
    bytes_max: usize,
    usual_bytes: usize,
    mut size: impl FnMut(DbIndex, &Command, &Request, bool) -> usize,
) -> Plan {
    let mut plan = Plan::default();
    for (index, slot) in slots.iter().enumerate() {
        let is_leading = plan.content == Content::Nothing && !slot.is_logged();
        let mut size = |db, command: &Command, request: &Request| {
            if !command.is_write() && is_plain_read(command) {
                size(db, command, request, is_leading)
            } else {
                0
            }
        };
        let known_bytes = match (slot, plan.content) {
            // An action belongs to the request behind it.
            (Slot::Act(_), _) => continue,
            (Slot::Internal(_), Content::Writes) => break,
            (Slot::Internal(_), _) => 0,
            (_, Content::Subscriptions) => break,
            (Slot::Read { db, command, request, .. }, _) => size(*db, command, request),
            (Slot::Transaction(transaction), _) => {
                let each = transaction
                    .commands
                    .iter()
                    .map(|queued| size(queued.db, queued.command, &queued.request));
                each.fold(0, usize::saturating_add)
            }
            _ => 0,
        };
        let content = match slot {
            Slot::Internal(_) => Content::Subscriptions,
            _ if slot.is_logged() => Content::Writes,
            _ => plan.content,
        };
        let own_bytes = known_bytes.max(read_count(slot).saturating_mul(usual_bytes));
        let (reads, reply_bytes) =
            (plan.reads + read_count(slot), plan.reply_bytes.saturating_add(own_bytes));
        let fits = own_bytes == 0 || reads <= GROUP_READS_MAX && reply_bytes <= bytes_max;
        // The first read behind a write needs no less memory anywhere else.
        if !fits && (plan.reply_bytes > 0 || content == Content::Nothing) {
            break;
        }
        let request_bytes = plan.request_bytes + request_bytes(slot);
        let commands = plan.commands + command_count(slot);
        plan = Plan { content, slots: index + 1, commands, reads, request_bytes, reply_bytes };
    }
    plan
}

fn command_count(slot: &Slot) -> usize {
    match slot {
        // With `MULTI` and `EXEC`.
        Slot::Transaction(transaction) => transaction.commands.len() + 2,
        _ => usize::from(slot.command().is_some()),
    }
}

/// Returns the size of a read's reply in the present state, unless it exceeds [`OUTPUT_BYTES_PAUSE`].
fn measure(state: &State, db: DbIndex, command: &Command, args: Args<'_>) -> Option<usize> {
    let Route::Read(run) = command.route else { return None };
    let (read, mut reply) = (Read::new(state, db, state.clock), Reply::new(Protocol::Resp2));
    let is_whole = reply.bounded(OUTPUT_BYTES_PAUSE, |reply| run(&read, args, reply)).is_some();
    is_whole.then(|| reply.len())
}
