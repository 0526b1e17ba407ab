//! A Lua state with the sandbox and a cache of compiled functions. Each thread creates one and reuses it.
//!
//! Invariants: the garbage collector is stopped during a run, so that the heap's growth depends only on the script.
//! Compiled functions hold no state between calls.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use mlua::chunk::ChunkMode;
use mlua::{Function, HookTriggers, Lua, LuaOptions, StdLib, VmState};

use crate::random::Rand48;
use crate::v1::api::SharedProtocol;
use crate::v1::json::SharedJsonOptions;
use crate::v1::library::SharedRegistered;
use crate::v1::meter::{Meter, SharedMeter};
use crate::v1::raise;
use crate::v1::raise::CommandErrors;
use crate::v1::sandbox::{self, Sandbox, compile_error};
use crate::{CompileError, shebang};

/// The instructions between two checks of the budget.
const STEPS_PER_CHECK: u32 = 1000;
/// The cache's limits: compiled functions, and bytes of source code.
const FUNCTIONS_MAX: usize = 2000;
const CODE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The garbage that triggers a collection between two runs.
const GARBAGE_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The state that the libraries share with the current run.
pub(crate) struct Shared {
    pub(crate) meter: SharedMeter,
    pub(crate) rng: Rc<Rand48>,
    pub(crate) json_options: SharedJsonOptions,
    pub(crate) resp3: SharedProtocol,
    pub(crate) registered: SharedRegistered,
    /// The error replies of this run's commands.
    pub(crate) command_errors: CommandErrors,
    /// Whether its result is one of them.
    pub(crate) error_propagated: Cell<bool>,
}

/// A Lua state made ready for scripts.
pub(crate) struct Machine {
    pub(crate) lua: Lua,
    pub(crate) shared: Rc<Shared>,
    pub(crate) sandbox: Sandbox,
    functions: BTreeMap<String, Function>,
    code_bytes: usize,
    /// Bytes in use after the last collection.
    clean_bytes: usize,
}

/// Whether code is a script or a library.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Script,
    Library,
}

impl Machine {
    /// A fresh machine.
    pub(crate) fn new() -> Machine {
        let shared = Rc::new(Shared {
            meter: Rc::new(Meter::default()),
            rng: Rc::new(Rand48::default()),
            json_options: Rc::new(Cell::default()),
            resp3: Rc::new(Cell::new(false)),
            registered: Rc::new(RefCell::new(None)),
            command_errors: CommandErrors::default(),
            error_propagated: Cell::new(false),
        });
        let libraries = StdLib::TABLE | StdLib::STRING | StdLib::MATH;
        let lua = Lua::new_with(libraries, LuaOptions::new()).expect("these libraries are safe");
        let sandbox =
            sandbox::build(&lua, &shared).expect("the prelude is tested, and memory is not limited yet");
        let mut machine =
            Machine { lua, shared, sandbox, functions: BTreeMap::new(), code_bytes: 0, clean_bytes: 0 };
        machine.collect();
        machine
    }

    /// Restarts the instruction hook for a run. Otherwise its phase would depend on earlier runs, which differ between
    /// nodes, and `os.clock` would show that.
    pub(crate) fn count_instructions(&self) {
        let meter = self.shared.meter.clone();
        let hook = move |_: &Lua, _: &mlua::debug::Debug| {
            raise::charge(&meter, STEPS_PER_CHECK as usize).map(|()| VmState::Continue)
        };
        // Threads of a script inherit the hook.
        self.lua
            .set_global_hook(HookTriggers::new().every_nth_instruction(STEPS_PER_CHECK), hook)
            .expect("a hook that counts can be set");
    }

    /// Compiles code, or returns the cached function.
    pub(crate) fn function(&mut self, kind: Kind, sha: &str, code: &[u8]) -> Result<Function, CompileError> {
        let name = match kind {
            Kind::Script => format!("s{sha}"),
            Kind::Library => format!("l{sha}"),
        };
        let (chunk_name, environment) = match kind {
            Kind::Script => ("@user_script", &self.sandbox.globals),
            Kind::Library => ("@user_function", &self.sandbox.library_globals),
        };
        if let Some(function) = self.functions.get(&name) {
            // An earlier run may have changed its environment.
            function
                .set_environment(environment.clone())
                .map_err(|error| CompileError(compile_error(&error)))?;
            return Ok(function.clone());
        }
        // The line end of the first line stays, so that lines keep their numbers.
        let text = shebang::split(code).map_or(code, |(_, rest)| rest);
        let chunk = self.lua.load(text).set_name(chunk_name).set_mode(ChunkMode::Text);
        let function = chunk.set_environment(environment.clone()).into_function();
        let function = function.map_err(|error| CompileError(compile_error(&error)))?;
        if self.functions.len() >= FUNCTIONS_MAX || self.code_bytes + code.len() > CODE_BYTES_MAX {
            self.functions.clear();
            self.code_bytes = 0;
            self.collect();
        }
        self.code_bytes += code.len();
        self.functions.insert(name, function.clone());
        Ok(function)
    }

    /// Collects garbage after a run, if there is enough of it.
    pub(crate) fn collect_if_needed(&mut self) {
        if self.lua.used_memory() > self.clean_bytes + GARBAGE_BYTES_MAX {
            self.collect();
        }
    }

    fn collect(&mut self) {
        // Without a limit collecting cannot fail; if it does, garbage stays for the next time.
        let _ = self.lua.gc_collect();
        self.lua.gc_stop();
        self.clean_bytes = self.lua.used_memory();
    }
}
