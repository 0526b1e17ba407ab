//! A Lua state with the globals of scripts and compiled code.
//!
//! A run is [`Machine::load`], one of the `run_*` methods, and [`Machine::reset`]. Between them the stack holds the error
//! handler and one value: first the chunk, then the result.

use std::ffi::CStr;
use std::mem;

use quorate_lua::{Aborted, Frame, State, Table, Value};
use quorate_resp::Reply;

use super::convert;
use super::globals::{self, Slot};
use super::register::Names;
use super::revision::Revision;
use super::run::Run;
use crate::{Abort, CompileError, Runtime, shebang};

/// A machine takes no further code once the compiler has allocated this much.
const COMPILED_BYTES_MAX: usize = 4 << 20;

const NO_LIMITS: &str = "nothing is limited outside a run";

/// Whether code is a script or a library.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Script,
    Library,
}

impl Kind {
    fn chunk_name(self) -> &'static CStr {
        match self {
            Kind::Script => c"@user_script",
            Kind::Library => c"@user_function",
        }
    }
}

pub(super) struct Machine {
    state: State,
    pub(super) runtime: Runtime,
    /// For each chunk, the names that its last run has registered. The code is in the state's cache.
    chunks: Vec<Names>,
    /// The number of the loaded chunk.
    loaded: usize,
    compiled_bytes: usize,
    names_bytes: usize,
}

impl Machine {
    pub(super) fn new(runtime: Runtime) -> Machine {
        let Revision { redis_version, power, key_order, .. } = Revision::of(runtime);
        let mut state = State::new(power, key_order);
        state.with(|frame| globals::build(frame, redis_version)).expect(NO_LIMITS);
        state.seal();
        Machine { state, runtime, chunks: Vec::new(), loaded: 0, compiled_bytes: 0, names_bytes: 0 }
    }

    pub(super) fn is_full(&self) -> bool {
        self.compiled_bytes + self.names_bytes >= COMPILED_BYTES_MAX
    }

    /// Its true size, with garbage.
    pub(super) fn bytes(&self) -> usize {
        self.state.allocated_bytes() + self.names_bytes + self.chunks.capacity() * size_of::<Names>()
    }

    /// Compiles code, and returns the number of its chunk.
    pub(super) fn compile(&mut self, kind: Kind, code: &[u8]) -> Result<usize, CompileError> {
        let before_bytes = self.state.allocated_bytes();
        // The line end of the shebang stays, so that lines keep their numbers.
        let text = shebang::split(code).map_or(code, |(_, rest)| rest);
        if !self.state.compile(text, kind.chunk_name()) {
            return Err(CompileError(self.state.with(|frame| match top(frame) {
                Value::String(message) => String::from_utf8_lossy(message.bytes()).into_owned(),
                other => other.type_name().to_owned(),
            })));
        }
        let chunk = self.chunks.len();
        self.state.with(|frame| frame.set(frame.cache(), chunk + 1, top(frame))).expect(NO_LIMITS);
        self.state.truncate(0);
        self.chunks.push(Names::default());
        self.compiled_bytes += self.state.allocated_bytes().saturating_sub(before_bytes);
        Ok(chunk)
    }

    /// Puts a chunk on the stack.
    pub(super) fn load(&mut self, chunk: usize) {
        self.loaded = chunk;
        let pushed = self.state.with(|frame| {
            frame.push(Slot::ErrorHandler.get(frame))?;
            frame.push(frame.get(frame.cache(), chunk + 1))
        });
        pushed.expect(NO_LIMITS);
    }

    /// Runs the loaded script. Returns false if it raised an error.
    pub(super) fn run_script(
        &mut self,
        run: &mut Run<'_>,
        keys: &[&[u8]],
        args: &[&[u8]],
    ) -> Result<bool, Abort> {
        self.begin(run, Slot::ScriptGlobals)?;
        self.call(run, |frame| {
            let globals = frame.globals();
            frame.set_field(globals, "KEYS", strings(frame, keys)?)?;
            frame.set_field(globals, "ARGV", strings(frame, args)?)
        })
    }

    /// Runs the top level of the loaded library. Every call of a function does this again, so that no local variable
    /// outlives a call. Returns false if it raised an error.
    pub(super) fn run_library(&mut self, run: &mut Run<'_>, wanted: Option<&str>) -> Result<bool, Abort> {
        self.begin(run, Slot::LibraryGlobals)?;
        run.registration.wanted = wanted.map(str::to_owned);
        run.registration.is_open = true;
        run.registration.names = mem::take(&mut self.chunks[self.loaded]);
        self.names_bytes -= run.registration.names.bytes();
        let has_returned = self.call(run, |frame| {
            globals::show_to_libraries(frame, Slot::LoadGlobals)?;
            Slot::Callee.set(frame, false)
        });
        self.names_bytes += run.registration.names.bytes();
        self.chunks[self.loaded] = mem::take(&mut run.registration.names);
        run.registration.is_open = false;
        has_returned
    }

    /// Calls the function that [`Machine::run_library`] has found. Returns false if it raised an error.
    pub(super) fn run_function(
        &mut self,
        run: &mut Run<'_>,
        keys: &[&[u8]],
        args: &[&[u8]],
    ) -> Result<bool, Abort> {
        if !self.state.with(|frame| Slot::Callee.get(frame).is_function()) {
            return Ok(false);
        }
        self.call(run, |frame| {
            globals::show_to_libraries(frame, Slot::FunctionGlobals)?;
            frame.push(strings(frame, keys)?)?;
            frame.push(strings(frame, args)?)
        })
    }

    /// Writes the value that was returned.
    pub(super) fn write_result(&mut self, run: &mut Run<'_>, reply: &mut Reply) -> Result<(), Abort> {
        let written = self.state.with(|frame| convert::write_reply(run, frame, top(frame), reply));
        self.check(run, written)
    }

    /// Drops all references to the objects of the last run.
    pub(super) fn reset(&mut self) {
        let cleared = self.state.end(|frame| {
            let globals = Slot::ScriptGlobals.table(frame);
            frame.set_globals(globals);
            frame.set_field(globals, "KEYS", false)?;
            frame.set_field(globals, "ARGV", false)?;
            Slot::Callee.set(frame, false)
        });
        cleared.expect(NO_LIMITS);
    }

    /// Starts counting, and makes a new instance of the loaded chunk the callee.
    fn begin(&mut self, run: &Run<'_>, globals: Slot) -> Result<(), Abort> {
        self.state.begin(run.limits.steps_max, run.revision.reserve_steps(run.limits), run.heap_bytes_max());
        let prepared = self.state.with(|frame| {
            let globals = globals.table(frame);
            frame.set_globals(globals);
            Slot::Callee.set(frame, frame.instantiate(top(frame), globals)?)
        });
        self.check(run, prepared)
    }

    /// Calls the callee, with the arguments that `prepare` pushes.
    fn call(
        &mut self,
        run: &mut Run<'_>,
        prepare: impl FnOnce(Frame<'_>) -> Result<(), Aborted>,
    ) -> Result<bool, Abort> {
        self.state.truncate(1);
        let prepared = self.state.with(|frame| {
            frame.push(Slot::Callee.get(frame))?;
            prepare(frame)
        });
        self.check(run, prepared)?;
        let has_returned = self.state.call(run);
        self.check(run, Ok(())).map(|()| has_returned)
    }

    fn check(&self, run: &Run<'_>, step: Result<(), Aborted>) -> Result<(), Abort> {
        match (self.state.exceeded(), step) {
            (None, Ok(())) => Ok(()),
            (limit, _) => Err(run.abort_reason(limit)),
        }
    }
}

fn top(frame: Frame<'_>) -> Value<'_> {
    frame.argument(frame.argument_count()).expect("the stack holds the handler and a value")
}

fn strings<'f>(frame: Frame<'f>, list: &[&[u8]]) -> Result<Table<'f>, Aborted> {
    let table = frame.table(list.len(), 0)?;
    for (i, bytes) in list.iter().enumerate() {
        frame.set(table, i + 1, frame.string(bytes)?)?;
    }
    Ok(table)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Limits;

    #[test]
    fn a_run_leaves_no_large_data_behind() {
        let limits = Limits { runtime: Runtime::V3 { redis_version: "7.4.0" }, ..Limits::RUN };
        let mut machine = Machine::new(limits.runtime);
        for code in
            ["ARGV[1] = ('x'):rep(8e6)", "setfenv(0, {('x'):rep(8e6)})", "setfenv(1, {('x'):rep(8e6)})"]
        {
            let chunk = machine.compile(Kind::Script, code.as_bytes()).expect("it compiles");
            machine.load(chunk);
            assert_eq!(machine.run_script(&mut Run::new(limits, None), &[], &[]), Ok(true));
            assert!(machine.state.allocated_bytes() > 8_000_000, "{code}");
            machine.reset();
            assert!(machine.state.allocated_bytes() < 1_000_000, "{code}");
        }
    }
}
