//! Evaluates reads and read-only transactions: after a read index on the connection's task, or after a write at its
//! position in the log. They run only on this node and never change the state.

use quorate_commands::{
    Args, Command, Denial, LocalNode, Read, ReplyTime, SHORT_WORK_BYTES_MAX, State, User, try_no_op,
    work_bytes,
};
use quorate_keyspace::{DbIndex, Millis};
use quorate_mutations::Mutation;
use quorate_resp::Reply;

use super::memory_gate;
use crate::clients::call_stats::CallContext;
use crate::clients::identity::Identity;
use crate::clients::notifications::Notification;
use crate::clients::trial_stats::TrialStats;
use crate::requests::group::Slot;
use quorate_machine::log::batch::RequestArgs;
use quorate_machine::state::execution::is_unchanged;

/// The context in which reads are evaluated.
pub(crate) struct ReadContext<'a> {
    pub(crate) state: &'a State,
    /// The time that decides expiry.
    pub(crate) now: Millis,
    /// This node's estimate of the time, which replies show. It decides nothing.
    pub(crate) shown: Millis,
    /// Seeds reads with random results.
    pub(crate) seed: &'a mut u64,
    pub(crate) calls: &'a CallContext<'a>,
    /// The login that has admitted the reads.
    pub(crate) identity: Option<&'a Identity>,
}

/// Judges a request that runs on this state without the log, like [`quorate_commands::Users::authorize`].
#[inline]
pub(crate) fn authorize<'s>(
    state: &'s State,
    identity: Option<&Identity>,
    command: &Command,
    args: Args<'_>,
) -> Result<Option<&'s User>, Denial> {
    let Some(identity) = identity.filter(|_| !Mutation::UnjudgedRead.is_on()) else { return Ok(None) };
    Ok(state.users.authorize(identity.principal(), command, args)?.map(|user| &**user))
}

impl<'a> ReadContext<'a> {
    /// Runs a slot and records its statistics.
    pub(crate) fn run_slot(&mut self, slot: &mut Slot, reply: &mut Reply) {
        let start = reply.len();
        match slot {
            Slot::Read { db, command, request, style } => {
                reply.set_protocol(style.protocol);
                let args: RequestArgs<'_> = request.args().collect();
                let args = Args::new(&args);
                self.read(*db, command, args, reply);
                if style.silent {
                    reply.truncate(start);
                }
            }
            Slot::Transaction(transaction) => {
                let began = self.calls.last_end();
                let unchanged = is_unchanged(self.state, self.now, transaction.watched());
                transaction.write_reply(unchanged, reply, |queued, args, reply| {
                    self.read(queued.db, queued.command, args, reply);
                });
                let took = self.calls.last_end().saturating_duration_since(began);
                self.calls.count(transaction.command, took, &reply.as_bytes()[start..]);
            }
            Slot::Ready(bytes) => reply.raw(bytes),
            Slot::Act(act) => {
                let mut notifications = Vec::new();
                act.0.run(&mut notifications, start);
                // The read path has no position among the queued notifications, and changes nothing.
                for notification in notifications {
                    if let Notification::Read(read) = notification {
                        self.calls.context.notifications.tracking.record(&read);
                    }
                }
            }
            _ => unreachable!("a replicated request never runs on the read path"),
        }
    }

    /// Like [`ReadContext::run_slot`] for a script, if a trial completes it. Otherwise returns false, and has no effect.
    pub(crate) fn try_script(&mut self, slot: &Slot, reply: &mut Reply) -> bool {
        let Slot::Read { db, command, request, style } = slot else { return false };
        let (args, start): (RequestArgs<'_>, _) = (request.args().collect(), reply.len());
        let Ok(user) = authorize(self.state, self.identity, command, Args::new(&args)) else { return false };
        let Some(stats) = TrialStats::new(self.calls) else { return false };
        let read = Read { node: Some(&stats), lookups: Some(stats.lookups()), ..self.next_read(*db, user) };
        let bytes_max = self.calls.context.memory.read_reply_bytes_max(self.state, start);
        reply.set_protocol(style.protocol);
        if reply.bounded(bytes_max, |reply| try_no_op(&read, command, Args::new(&args), reply)) != Some(true)
        {
            return false;
        }
        stats.commit();
        self.calls.record_call(command, &args, &reply.as_bytes()[start..]);
        if style.silent {
            reply.truncate(start);
        }
        true
    }

    /// Returns the inputs of the next read.
    fn next_read<'r>(&mut self, db: DbIndex, user: Option<&'r User>) -> Read<'r>
    where
        'a: 'r,
    {
        *self.seed = self.seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let now = if Mutation::TimeBackwards.is_on() { self.shown.max(self.now) } else { self.now };
        Read {
            reply_time: ReplyTime::new(self.shown, now),
            seed: *self.seed,
            node: Some(self.calls as &dyn LocalNode),
            lookups: Some(self.calls.lookups()),
            user,
            memory_limit: self.calls.context.memory.limit(),
            ..Read::new(self.state, db, now)
        }
    }

    /// Runs a read and records its statistics.
    pub(crate) fn read(&mut self, db: DbIndex, command: &'static Command, args: Args<'_>, reply: &mut Reply) {
        let start = reply.len();
        self.read_uncounted(db, command, args, reply);
        self.calls.record_call(command, args.from(0), &reply.as_bytes()[start..]);
    }

    /// Runs a read without recording it, because its reply may be discarded.
    pub(crate) fn read_uncounted(
        &mut self,
        db: DbIndex,
        command: &'static Command,
        args: Args<'_>,
        reply: &mut Reply,
    ) {
        let user = match authorize(self.state, self.identity, command, args) {
            Ok(user) => user,
            Err(denial) => {
                self.calls.record_denial(&denial, command, args);
                return reply.error(&denial.error(command, args).to_string());
            }
        };
        let (read, start) = (self.next_read(db, user), reply.len());
        // A session command that has joined a group, such as `PING` in a transaction.
        if let Some(run) = command.in_scripts {
            let result = run(&mut { db }, read.reply_time.time(), args, reply);
            return result.unwrap_or_else(|error| reply.error(&error.to_string()));
        }
        let (state, context) = (self.state, self.calls.context);
        let may_be_large =
            !command.is_bounded() || state.keyspace.db(db).largest_entry_bytes() > SHORT_WORK_BYTES_MAX;
        let may_allocate_much = may_be_large && work_bytes(state, db, command, args) > SHORT_WORK_BYTES_MAX;
        let make_room = || {
            if may_allocate_much {
                memory_gate::purge_for(context, state);
            }
        };
        make_room();
        let bytes_max = match self.calls.is_direct() {
            true => context.memory.published_reply_bytes_max(state, start),
            false => context.memory.read_reply_bytes_max(state, start),
        };
        let listed = (may_allocate_much || command.runs_script)
            .then(|| context.long_commands.list(command, args, self.calls.client.clone(), None));
        quorate_commands::read_within(bytes_max, &read, command, args, reply);
        drop(listed);
        make_room();
    }
}
