//! Runtime V1, for log entries below feature level 5: Lua through `mlua`, one machine per thread.
//!
//! Invariants:
//! - Its results are frozen, including steps, memory, the order of `next` and error texts, because old entries replay on it
//!   and nodes of older versions run it. `tests/behaviour/counts.rs` pins them.
//! - A machine that has run other scripts gives the same results as a fresh one: nothing that a script can reach
//!   outlives it, and a run that comes near a limit is decided on a fresh machine (see `run`).

mod api;
mod arguments;
mod bits;
mod convert;
mod heap;
mod json;
mod library;
mod machine;
mod matching;
mod mathematics;
mod meter;
mod msgpack;
mod pattern;
mod raise;
mod run;
mod sandbox;
mod structs;
mod tables;

use std::cell::RefCell;

use quorate_resp::Reply;

use crate::v1::heap::History;
use crate::v1::machine::{Kind, Machine};
use crate::v1::run::{Job, Transcript};
use crate::{Abort, Call, CompileError, Function, Host, Limits, LoadError, sha1_hex};

thread_local! {
    static MACHINE: RefCell<Option<Machine>> = const { RefCell::new(None) };
}

fn with_machine<R>(work: impl FnOnce(&mut Machine) -> R) -> R {
    MACHINE.with_borrow_mut(|machine| work(machine.get_or_insert_with(Machine::new)))
}

/// Checks that a script compiles, and caches it for its first run.
pub(crate) fn check_script(sha: &str, code: &[u8]) -> Result<(), CompileError> {
    with_machine(|machine| machine.function(Kind::Script, sha, code).map(drop))
}

/// Runs a script, or a function of a library, and writes its reply.
pub(crate) fn call(
    call: Call<'_>,
    function: Option<&str>,
    host: &mut dyn Host,
    reply: &mut Reply,
) -> Result<(), Abort> {
    let Call { sha, code, keys, args, limits } = call;
    let (kind, name) = function.map_or((Kind::Script, sha), |name| (Kind::Library, name));
    run_with_retry(&Job { kind, sha, code, name, keys, args }, limits, host, reply)
}

fn run_with_retry(
    job: &Job<'_>,
    limits: Limits,
    host: &mut dyn Host,
    reply: &mut Reply,
) -> Result<(), Abort> {
    let transcript = Transcript::new(host);
    let first = with_machine(|machine| run::run(machine, job, limits, History::Used, &transcript, reply));
    let Err(abort) = first else { return Ok(()) };
    // Its heap is freed before the second run allocates the same again.
    MACHINE.set(None);
    if abort == Abort::Host {
        return first;
    }
    let mut fresh = Machine::new();
    run::run(&mut fresh, job, limits, History::Fresh, &transcript, reply)?;
    MACHINE.set(Some(fresh));
    Ok(())
}

/// Runs the code of a library, which registers its functions.
pub(crate) fn registered_functions(code: &[u8]) -> Result<Vec<Function>, LoadError> {
    let sha = sha1_hex(code);
    with_machine(|machine| register(machine, &sha, code, History::Used)).unwrap_or_else(|_| {
        MACHINE.set(None);
        register(&mut Machine::new(), &sha, code, History::Fresh).unwrap_or(Err(LoadError::Timeout))
    })
}

fn register(
    machine: &mut Machine,
    sha: &str,
    code: &[u8],
    history: History,
) -> Result<Result<Vec<Function>, LoadError>, Abort> {
    let function = match machine.function(Kind::Library, sha, code) {
        Ok(function) => function,
        Err(error) => return Ok(Err(error.into())),
    };
    run::begin(machine, 0, Limits::LOAD, history);
    let result = run::registered(machine, &function);
    let _ = machine.lua.set_memory_limit(0);
    if let Some(abort) = machine.shared.meter.aborted() {
        return Err(abort);
    }
    machine.collect_if_needed();
    Ok(result)
}
