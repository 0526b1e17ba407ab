//! Trial runs of scripts, to find the short calls that [change nothing](crate::no_op).
//!
//! A trial runs on a state that is only read. It is abandoned at anything that a run through the log could do differently:
//! a real write, an error, a log line, a command that shows the node, much work, and an input that the log would redraw.
//!
//! Invariant: whether a trial counts never depends on the value of a random number or of the time. Otherwise the values
//! that lead to no write would be kept and the others drawn again, and a write of probability p would happen with p². So
//! a trial is abandoned as soon as it could act on such a value, whatever it would then do.

use std::sync::Arc;

use quorate_resp::{Reply, Value};
use quorate_script::{Call, Flag, Flags, Host, Input, Limits, LogLevel};

use super::host::ReadHost;
use super::{cache, digest, function, function_arguments, keys_and_arguments, limits, run};
use crate::state::scripts::Script;
use crate::{Args, Command, Read, Route, SHORT_WORK_BYTES_MAX, UsedInputs, resolve, work_bytes};

/// A longer script goes through the log or to another thread, so that a wasted trial is short.
pub(super) const STEPS_MAX: u64 = 10_000;

/// `EVAL` and `EVAL_RO`. The former changes the cache if the script is not cached yet.
pub(crate) fn eval(read: &Read<'_>, command: &Command, args: Args<'_>, reply: &mut Reply) -> bool {
    let sha = quorate_script::sha1_hex(&args[1]);
    let script = match read.state.scripts.script(&sha) {
        None if !command.is_write() => cache::compile(read.state, &sha, &args[1]).ok().map(Arc::new),
        cached => cached,
    };
    script.is_some_and(|script| try_script(read, command, &sha, &script, args, reply))
}

/// `EVALSHA` and `EVALSHA_RO`
pub(crate) fn evalsha(read: &Read<'_>, command: &Command, args: Args<'_>, reply: &mut Reply) -> bool {
    let Ok(sha) = digest(&args[1]) else { return false };
    read.state
        .scripts
        .script(&sha)
        .is_some_and(|script| try_script(read, command, &sha, &script, args, reply))
}

/// `FCALL` and `FCALL_RO`
pub(crate) fn fcall(read: &Read<'_>, command: &Command, args: Args<'_>, reply: &mut Reply) -> bool {
    let (Ok((library, name, flags)), Ok((keys, args))) =
        (function(&read.state.scripts, args), function_arguments(args))
    else {
        return false;
    };
    let call =
        Call { sha: &library.sha, code: &library.library.code, keys, args, limits: limits(read.state) };
    trial(read, command, call, Some(&name), Some(flags), reply)
}

fn try_script(
    read: &Read<'_>,
    command: &Command,
    sha: &str,
    script: &Script,
    args: Args<'_>,
    reply: &mut Reply,
) -> bool {
    let Ok((keys, args)) = keys_and_arguments(args) else {
        return false;
    };
    let call = Call { sha, code: &script.code, keys, args, limits: limits(read.state) };
    trial(read, command, call, None, script.flags, reply)
}

fn trial(
    read: &Read<'_>,
    command: &Command,
    call: Call<'_>,
    function: Option<&str>,
    flags: Option<Flags>,
    reply: &mut Reply,
) -> bool {
    let may_write = flags.map_or(command.is_write(), |flags| !flags.has(Flag::NoWrites));
    if may_write && !command.is_write() {
        return false;
    }
    let steps_max = call.limits.steps_max.min(STEPS_MAX);
    let limits = Limits { steps_max, free_bytes: read.free_bytes(), ..call.limits };
    let used = &UsedInputs::default();
    let read = Read { used: Some(used), ..*read };
    let mut host = TrialHost { read, used, host: ReadHost::for_trial(read, may_write), is_abandoned: false };
    run(read.state.feature_level, Call { limits, ..call }, function, &mut host, reply).is_ok()
        && !host.is_abandoned
}

/// Once abandoned, it fails every command, which ends most scripts.
struct TrialHost<'a> {
    read: Read<'a>,
    /// The inputs of the last command.
    used: &'a UsedInputs,
    host: ReadHost<'a>,
    is_abandoned: bool,
}

impl TrialHost<'_> {
    fn may_try(&self, args: &[Vec<u8>]) -> bool {
        let slices: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
        let args = Args::new(&slices);
        resolve(args).is_ok_and(|command| match command.route {
            Route::Read(_) => {
                !command.stateless
                    && !command.keys.is_empty()
                    // After an abandoned trial, it would show the accesses of that trial's later commands.
                    && !args.is(0, "OBJECT")
                    && work_bytes(self.read.state, self.read.db, command, args) <= SHORT_WORK_BYTES_MAX
            }
            _ => command.no_op.is_some(),
        })
    }
}

impl Host for TrialHost<'_> {
    fn steps(&mut self, args: &[Vec<u8>]) -> usize {
        self.host.steps(args)
    }

    fn call(&mut self, args: &[Vec<u8>], resp3: bool) -> Value {
        self.is_abandoned |= !self.may_try(args);
        if self.is_abandoned {
            return Value::Error("ERR the trial is abandoned".into());
        }
        self.used.clock.set(false);
        let value = self.host.call(args, resp3);
        // Even a random reply that is only returned would be selected: a large one exhausts the budget.
        self.is_abandoned = matches!(value, Value::Error(_)) || self.used.random.get();
        value
    }

    fn steps_done(&mut self) -> usize {
        self.host.steps_done()
    }

    fn surcharge(&self) -> usize {
        self.host.surcharge()
    }

    fn stored_bytes(&self) -> usize {
        self.host.stored_bytes()
    }

    fn set_heap_bytes(&mut self, bytes: usize) {
        self.host.set_heap_bytes(bytes);
    }

    fn retained_bytes(&self) -> usize {
        self.host.retained_bytes()
    }

    fn may_call(&mut self, args: &[Vec<u8>]) -> Option<bool> {
        self.host.may_call(args)
    }

    fn log(&mut self, _: LogLevel, _: &[u8]) {
        self.is_abandoned = true;
    }

    fn error_propagated(&mut self) {}

    fn seed(&mut self) -> u64 {
        self.host.seed()
    }

    fn has_read_clock(&self) -> bool {
        self.used.clock.get()
    }

    fn depends_on(&mut self, _: Input) {
        self.is_abandoned = true;
    }
}
