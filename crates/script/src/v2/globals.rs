//! The global variables of scripts, of libraries while they load, and of functions.
//!
//! Invariants: every table here is frozen, and no function here is written in Lua, so a script can change nothing that
//! outlives it. Files, the clock and the debug library are out of reach.

use quorate_lua::{Aborted, Frame, Raise, Table, Value};

use super::args::{Args, Native, coerced_bytes, message, wrapped};
use super::run::{Run, describe_error, record_failure};
use super::{bit, json, math, msgpack, redis, register, structs};
use crate::Input;

/// Lua's own globals that all code sees. `quorate-lua` has made them deterministic.
const BUILTINS: &[&str] = &[
    "_VERSION",
    "assert",
    "collectgarbage",
    "coroutine",
    "error",
    "gcinfo",
    "ipairs",
    "load",
    "loadstring",
    "next",
    "pairs",
    "pcall",
    "rawequal",
    "rawget",
    "rawset",
    "select",
    "setmetatable",
    "string",
    "table",
    "tonumber",
    "tostring",
    "type",
    "unpack",
    "xpcall",
];
/// Those that a library does not see while it loads.
const BUILTINS_AFTER_LOAD: &[&str] = &["getfenv", "getmetatable", "math", "newproxy", "setfenv"];

/// `os.clock` counts steps, so that it is the same on every node.
const STEPS_PER_SECOND: f64 = 100_000_000.0;

/// The values that Rust keeps in the registry.
#[derive(Debug, Clone, Copy)]
pub(super) enum Slot {
    ScriptGlobals = 1,
    /// The environment of a library's code: an empty table that forwards to one of the next two.
    LibraryGlobals,
    LoadGlobals,
    FunctionGlobals,
    ErrorHandler,
    /// The function to call next, or false.
    Callee,
}

impl Slot {
    pub(super) fn get(self, frame: Frame<'_>) -> Value<'_> {
        frame.get(frame.registry(), self as usize)
    }

    pub(super) fn set<'f>(self, frame: Frame<'f>, value: impl Into<Value<'f>>) -> Result<(), Aborted> {
        frame.set(frame.registry(), self as usize, value)
    }

    pub(super) fn table(self, frame: Frame<'_>) -> Table<'_> {
        let Value::Table(table) = self.get(frame) else { panic!("{self:?} holds a table") };
        table
    }
}

/// A group of native functions. Its number and a function's position identify the function.
#[derive(Debug, Clone, Copy)]
pub(super) enum Module {
    Internal,
    Os,
    Bit,
    Json,
    Math,
    Msgpack,
    Redis,
    RedisWhileLoading,
    Struct,
}

/// In the order of [`Module`].
const MODULES: [&[(&str, Native)]; 9] = [
    &[("handler", record_failure), ("__index", missing_global), ("describe", describe_error)],
    &[("clock", clock)],
    bit::FUNCTIONS,
    json::FUNCTIONS,
    math::FUNCTIONS,
    msgpack::FUNCTIONS,
    redis::FUNCTIONS,
    &[("register_function", register::register_function), ("log", |_, _| Ok(()))],
    structs::FUNCTIONS,
];

impl Module {
    /// A new table with the module's functions.
    pub(super) fn table(self, frame: Frame<'_>, instance: u32) -> Result<Table<'_>, Aborted> {
        let table = frame.table(0, MODULES[self as usize].len())?;
        self.install(frame, table, instance)?;
        Ok(table)
    }

    fn install<'f>(self, frame: Frame<'f>, table: Table<'f>, instance: u32) -> Result<(), Aborted> {
        let mut functions = (0..).zip(MODULES[self as usize]);
        functions.try_for_each(|(i, (name, _))| {
            frame.set_field(table, name, frame.native((self as u32) << 8 | i, instance)?)
        })
    }
}

/// The name and the code of a native function.
pub(super) fn native(id: u32) -> (&'static str, Native) {
    MODULES[id as usize >> 8][id as usize & 255]
}

/// Builds the globals of a new Lua state, and fills the registry.
pub(super) fn build(frame: Frame<'_>, redis_version: &str) -> Result<(), Aborted> {
    let builtins = frame.globals();
    let Value::Table(math) = frame.field(builtins, "math")? else { panic!("the math library is open") };
    Module::Math.install(frame, math, 0)?;
    frame.string_metatable().freeze();

    let internal = Module::Internal.table(frame, 0)?;
    let strict = wrapped(frame, "__index", frame.field(internal, "__index")?)?;
    strict.freeze();

    let api = Module::Redis.table(frame, 0)?;
    redis::add_constants(frame, api, redis_version)?;
    redis::add_replication_flags(frame, api)?;
    let load_api = Module::RedisWhileLoading.table(frame, 0)?;
    redis::add_constants(frame, load_api, redis_version)?;
    load_api.set_metatable(strict);

    let libraries = [
        ("bit", Module::Bit.table(frame, 0)?),
        ("cjson", json::library(frame, 0)?),
        ("cmsgpack", msgpack::library(frame)?),
        ("os", Module::Os.table(frame, 0)?),
        ("struct", Module::Struct.table(frame, 0)?),
    ];
    let library_globals = frame.table(0, 0)?;
    for (slot, api, more) in [
        (Slot::ScriptGlobals, api, BUILTINS_AFTER_LOAD),
        (Slot::FunctionGlobals, api, BUILTINS_AFTER_LOAD),
        (Slot::LoadGlobals, load_api, &[]),
    ] {
        // Spare capacity keeps collision chains short.
        let globals = frame.table(0, 128)?;
        for name in BUILTINS.iter().chain(more) {
            frame.set_field(globals, name, frame.field(builtins, name)?)?;
        }
        // `server` is Valkey's name.
        for (name, table) in libraries.into_iter().chain([("redis", api), ("server", api), ("_G", globals)]) {
            frame.set_field(globals, name, table)?;
        }
        for (_, value) in frame.entries(globals) {
            if let Value::Table(table) = value {
                table.freeze();
            }
        }
        globals.set_metatable(strict);
        slot.set(frame, globals)?;
    }

    frame.set_field(Slot::LoadGlobals.table(frame), "_G", library_globals)?;
    let forward = wrapped(frame, "__index", Slot::LoadGlobals.get(frame))?;
    forward.freeze();
    library_globals.set_metatable(forward);
    library_globals.freeze();
    Slot::LibraryGlobals.set(frame, library_globals)?;
    Slot::ErrorHandler.set(frame, frame.field(internal, "handler")?)?;
    Slot::Callee.set(frame, false)?;

    let globals = Slot::ScriptGlobals.table(frame);
    frame.set_globals(globals);
    for name in ["__redis__err__handler", "__server__err__handler"] {
        frame.set_field(globals, name, frame.field(internal, "describe")?)?;
    }
    frame.set_field(globals, "KEYS", false)?;
    frame.set_field(globals, "ARGV", false)
}

/// Chooses the globals that the code of libraries sees.
pub(super) fn show_to_libraries(frame: Frame<'_>, globals: Slot) -> Result<(), Aborted> {
    let forward = Slot::LibraryGlobals.table(frame).metatable().expect("`build` has set it");
    frame.set_field(forward, "__index", globals.get(frame))
}

fn clock(run: &mut Run<'_>, args: Args<'_>) -> Result<(), Raise> {
    run.depends_on(Input::Budget);
    args.push_result(args.steps() as f64 / STEPS_PER_SECOND)
}

fn missing_global(_: &mut Run<'_>, args: Args<'_>) -> Result<(), Raise> {
    let Some(name) = coerced_bytes(args.get(2)) else {
        return Err(message("Second argument to luaProtectedTableError must be a string or number"));
    };
    Err(message([b"Script attempted to access nonexistent global variable '", &*name, b"'"].concat()))
}
