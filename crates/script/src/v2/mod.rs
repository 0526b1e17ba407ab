//! Runtimes V2 to V4, for log entries from feature level 5: Lua with deterministic garbage collection (decision 0035).
//! [`revision`] has their differences.
//!
//! ```text
//!  machine (Lua state, globals, compiled code) ──► run (limits, host) ──► native functions ──► reply
//! ```
//!
//! Each thread or [`Interpreter`] keeps one machine, and replaces it after an abort. `quorate-lua` counts steps and memory
//! independently of earlier runs, so each script runs exactly once.
//!
//! Invariant: whatever a script can reach at its start is read-only, and a run restores what Rust has changed in it.

mod args;
mod bit;
mod convert;
mod globals;
mod json;
mod json_decode;
mod json_encode;
mod machine;
mod math;
mod msgpack;
mod output;
mod power;
mod redis;
mod register;
mod revision;
mod run;
mod structs;

use std::cell::RefCell;

use quorate_resp::Reply;

use self::machine::{Kind, Machine};
use self::run::Run;
use crate::{Abort, Call, CompileError, Function, Host, Limits, LoadError, Runtime, sha1_hex};

thread_local! {
    static MACHINE: RefCell<Option<Machine>> = const { RefCell::new(None) };
}

/// The Lua state of a task that moves between threads. Otherwise each of them would keep a state, with its garbage and
/// its own compiled code.
#[derive(Default)]
pub struct Interpreter(Option<Machine>);

impl Interpreter {
    /// Runs `work`, whose scripts use this state instead of the thread's.
    pub fn lend<R>(&mut self, work: impl FnOnce() -> R) -> R {
        let own = MACHINE.replace(self.0.take());
        let result = work();
        self.0 = MACHINE.replace(own);
        result
    }
}

/// Takes the thread's machine, and puts it back unless `work` is aborted or panics.
fn with_machine<R>(
    runtime: Runtime,
    work: impl FnOnce(&mut Machine) -> Result<R, Abort>,
) -> Result<R, Abort> {
    let kept = MACHINE.take().filter(|machine| machine.runtime == runtime);
    let mut machine = kept.unwrap_or_else(|| Machine::new(runtime));
    let result = work(&mut machine)?;
    machine.reset();
    MACHINE.set(Some(machine));
    Ok(result)
}

pub(crate) fn check_script(runtime: Runtime, sha: &str, code: &[u8]) -> Result<(), CompileError> {
    with_machine(runtime, |machine| Ok(machine.load(Kind::Script, sha, code)))
        .expect("compiling has no limits")
}

/// Runs a script, or a function of a library, and writes its reply.
pub(crate) fn call(
    call: Call<'_>,
    function: Option<&str>,
    host: &mut dyn Host,
    reply: &mut Reply,
) -> Result<(), Abort> {
    let start = reply.len();
    let mut run = Run::new(call.limits, Some(host));
    let kind = if function.is_some() { Kind::Library } else { Kind::Script };
    let result = with_machine(call.limits.runtime, |machine| {
        if let Err(why) = machine.load(kind, call.sha, call.code) {
            reply.error(&format!("ERR Error compiling script (new function): {why}"));
            return Ok(());
        }
        let has_returned = match function {
            None => machine.run_script(&mut run, call.keys, call.args)?,
            Some(name) => {
                machine.run_library(&mut run, Some(name))?
                    && machine.run_function(&mut run, call.keys, call.args)?
            }
        };
        if has_returned {
            machine.write_result(&mut run, reply)?;
        } else {
            reply.error_bytes(&run.failure_reply(function.unwrap_or(call.sha)));
        }
        run.finish();
        Ok(())
    });
    result.inspect_err(|_| reply.truncate(start))
}

/// Runs the code of a library for the functions that it registers.
pub(crate) fn registered_functions(runtime: Runtime, code: &[u8]) -> Result<Vec<Function>, LoadError> {
    let failed = |why: &str| LoadError::Registration(why.to_owned());
    let mut run = Run::new(Limits { runtime, ..Limits::LOAD }, None);
    let result = with_machine(runtime, |machine| {
        if let Err(error) = machine.load(Kind::Library, &sha1_hex(code), code) {
            return Ok(Err(error.into()));
        }
        if machine.run_library(&mut run, None)? {
            return Ok(Ok(std::mem::take(&mut run.registration.functions).into_values().collect()));
        }
        let message = run.failure.as_ref().map_or(&b"execution failure"[..], |failure| &failure.message);
        Ok(Err(failed(&String::from_utf8_lossy(message))))
    });
    result.unwrap_or_else(|abort| {
        Err(match abort {
            Abort::Memory => failed(&format!(
                "the library needs more than {} MiB of memory while it loads",
                Limits::LOAD.memory_bytes_max >> 20
            )),
            Abort::Depth => failed("a pattern is too complex"),
            _ => LoadError::Timeout,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interpreter_leaves_no_state_on_the_threads_that_it_visits() {
        let has_machine = || MACHINE.with_borrow(Option::is_some);
        let mut interpreter = Interpreter::default();
        for is_used in [false, true] {
            let visit = || {
                assert_eq!(interpreter.lend(has_machine), is_used);
                interpreter
                    .lend(|| check_script(Runtime::V2 { redis_version: "7.2.0" }, "sha", b"return 1"))
                    .expect("it compiles");
                assert!(!has_machine());
            };
            std::thread::scope(|scope| scope.spawn(visit).join()).expect("no panic");
        }
    }
}
