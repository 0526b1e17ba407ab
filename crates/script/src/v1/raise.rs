//! Errors that library functions raise in a script.
//!
//! ```text
//!  Rust function ──► Err(Raised) ──► Lua sees an opaque error ──► pcall, xpcall, coroutine.resume ──► string or table
//!                                                             └─► end of the script ──► error reply
//! ```
//!
//! `Raised` carries a string or an error table through Lua's unwinding; `sandbox` and `run` catch it. As in Redis, a
//! script sees only strings and tables, never the wrapper.

use std::cell::RefCell;
use std::ffi::c_void;
use std::fmt;

use mlua::{Error, Lua, Table, Value};

use crate::Abort;
use crate::v1::machine::Shared;
use crate::v1::meter::Meter;

/// An error raised by a library function.
#[derive(Debug, Clone)]
pub(crate) enum Raised {
    /// A string, prefixed with the caller's location.
    Text(Vec<u8>),
    /// A table with the field `err`.
    Reply(Vec<u8>),
    /// Like `Reply`, for the error reply of a command.
    CommandError(Vec<u8>),
    /// The run was aborted; nothing catches this.
    Ended,
}

impl fmt::Display for Raised {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Raised::Text(text) | Raised::Reply(text) | Raised::CommandError(text) => {
                f.write_str(&String::from_utf8_lossy(text))
            }
            Raised::Ended => f.write_str("the script was ended"),
        }
    }
}

impl std::error::Error for Raised {}

/// Returns an error string, prefixed with the calling Lua function's location, as C functions do.
pub(crate) fn text(lua: &Lua, message: impl AsRef<[u8]>) -> Error {
    let mut out = location(lua, 1).into_bytes();
    out.extend_from_slice(message.as_ref());
    Error::external(Raised::Text(out))
}

/// An error table, as functions of `redis` raise it.
pub(crate) fn reply(message: impl Into<Vec<u8>>) -> Error {
    Error::external(Raised::Reply(message.into()))
}

/// Returns a command's error reply, as `redis.call` raises it.
pub(crate) fn command_error(message: impl Into<Vec<u8>>) -> Error {
    Error::external(Raised::CommandError(message.into()))
}

/// The tables in which a script has received its commands' errors. Redis marks them with a field. Here they are
/// identified by address, which takes no Lua memory and is invisible to scripts.
#[derive(Debug, Default)]
pub(crate) struct CommandErrors(RefCell<Vec<*const c_void>>);

impl CommandErrors {
    pub(crate) fn clear(&self) {
        self.0.take();
    }

    pub(crate) fn insert(&self, table: &Table) {
        self.0.borrow_mut().push(table.to_pointer());
    }

    /// Whether a value is one of these tables. Nothing is freed during a run, so no address is reused.
    pub(crate) fn contains(&self, value: &Value) -> bool {
        value.as_table().is_some_and(|table| self.0.borrow().contains(&table.to_pointer()))
    }
}

/// Returns the error that unwinds an aborted run.
pub(crate) fn aborted() -> Error {
    Error::external(Raised::Ended)
}

/// Counts steps, or ends the run.
pub(crate) fn charge(meter: &Meter, steps: usize) -> mlua::Result<()> {
    if meter.charge(steps) { Ok(()) } else { Err(aborted()) }
}

/// Counts bytes that are about to be copied out of Lua, or ends the run.
pub(crate) fn copy(meter: &Meter, bytes: usize) -> mlua::Result<()> {
    if meter.copy(bytes) { Ok(()) } else { Err(aborted()) }
}

/// Returns a prefix such as `user_script:1: `, or an empty string if the caller is not a Lua function.
fn location(lua: &Lua, level: usize) -> String {
    let found = lua.inspect_stack(level, |frame| {
        let line = frame.current_line()?;
        let source = frame.source().short_src?.into_owned();
        Some(format!("{source}:{line}: "))
    });
    found.flatten().unwrap_or_default()
}

/// Source and line of the innermost function of a script.
pub(crate) fn script_location(lua: &Lua) -> Option<(String, usize)> {
    let mut level = 0;
    loop {
        let found = lua.inspect_stack(level, |frame| {
            let source = frame.source().source?.into_owned();
            Some((source, frame.current_line()?))
        })?;
        match found {
            Some((source, line)) if source.starts_with("@user") => return Some((source, line)),
            _ => level += 1,
        }
    }
}

/// Steps that catching an error of a library function costs.
const CAUGHT_STEPS: usize = 500;

/// Lua's message for a failed allocation. It is the only sign of one that a script's handler gets.
const OUT_OF_MEMORY: &[u8] = b"not enough memory";

/// Converts a caught error to the value that the script sees.
///
/// # Errors
/// The run was aborted, which cannot be caught.
pub(crate) fn unwrap_caught(lua: &Lua, shared: &Shared, caught: Value) -> mlua::Result<Value> {
    let meter = &shared.meter;
    if let Value::String(text) = &caught
        && text.as_bytes() == OUT_OF_MEMORY
    {
        meter.abort(Abort::Memory);
    }
    let Value::Error(error) = &caught else {
        return if meter.aborted().is_some() { Err(aborted()) } else { Ok(caught) };
    };
    // Raising through Rust costs far more than the instructions around it.
    meter.charge(CAUGHT_STEPS);
    let raised = raised(error);
    if raised.is_none() && is_out_of_memory(error) {
        meter.abort(Abort::Memory);
    }
    match raised {
        _ if meter.aborted().is_some() => Err(aborted()),
        Some(Raised::Text(text)) => Ok(Value::String(lua.create_string(text)?)),
        Some(Raised::Reply(message)) => Ok(Value::Table(error_table(lua, &message)?)),
        Some(Raised::CommandError(message)) => {
            let table = error_table(lua, &message)?;
            shared.command_errors.insert(&table);
            Ok(Value::Table(table))
        }
        Some(Raised::Ended) => Err(aborted()),
        None => Ok(Value::String(lua.create_string(first_line(&error.to_string()))?)),
    }
}

pub(crate) fn error_table(lua: &Lua, message: &[u8]) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    table.raw_set("err", lua.create_string(message)?)?;
    Ok(table)
}

/// Extracts our error from `mlua`'s wrappers.
pub(crate) fn raised(error: &Error) -> Option<Raised> {
    match error {
        Error::CallbackError { cause, .. } => raised(cause),
        Error::WithContext { cause, .. } => raised(cause),
        Error::BadArgument { cause, .. } => raised(cause),
        Error::ExternalError(external) => external.downcast_ref::<Raised>().cloned(),
        _ => None,
    }
}

pub(crate) fn is_out_of_memory(error: &Error) -> bool {
    match error {
        Error::MemoryError(_) => true,
        Error::CallbackError { cause, .. } | Error::WithContext { cause, .. } => is_out_of_memory(cause),
        _ => false,
    }
}

/// Strips `mlua`'s prefix and the traceback from an error of Lua's own.
pub(crate) fn first_line(text: &str) -> &str {
    let text = text.strip_prefix("runtime error: ").unwrap_or(text);
    text.split("\nstack traceback:").next().unwrap_or(text)
}
