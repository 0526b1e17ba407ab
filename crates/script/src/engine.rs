//! The entry points: checking, running and loading, on the runtime that the caller chooses.

use quorate_resp::Reply;

use crate::library::{self, Library};
use crate::{Abort, CompileError, Host, Limits, LoadError, Runtime, v1, v2};

/// The arguments of a run.
#[derive(Debug, Clone, Copy)]
pub struct Call<'a> {
    /// SHA-1 of the code, 40 digits in lower case.
    pub sha: &'a str,
    /// The code, first line included.
    pub code: &'a [u8],
    /// The script's `KEYS`.
    pub keys: &'a [&'a [u8]],
    /// The script's `ARGV`.
    pub args: &'a [&'a [u8]],
    /// The limits, which must be the same on every node.
    pub limits: Limits,
}

/// Checks that a script compiles, and caches it for its first run.
pub fn check_script(runtime: Runtime, sha: &str, code: &[u8]) -> Result<(), CompileError> {
    match runtime {
        Runtime::V1 => v1::check_script(sha, code),
        _ => v2::check_script(runtime, sha, code),
    }
}

/// Runs a script and writes its reply.
///
/// # Errors
/// The run was aborted. Nothing is written to the reply.
pub fn eval(call: Call<'_>, host: &mut dyn Host, reply: &mut Reply) -> Result<(), Abort> {
    run(call, None, host, reply)
}

/// Runs a function of a library and writes its reply.
///
/// # Errors
/// The run was aborted. Nothing is written to the reply.
pub fn call_function(
    call: Call<'_>,
    function: &str,
    host: &mut dyn Host,
    reply: &mut Reply,
) -> Result<(), Abort> {
    run(call, Some(function), host, reply)
}

fn run(call: Call<'_>, function: Option<&str>, host: &mut dyn Host, reply: &mut Reply) -> Result<(), Abort> {
    match call.limits.runtime {
        Runtime::V1 => v1::call(call, function, host, reply),
        _ => v2::call(call, function, host, reply),
    }
}

/// Runs the code of a library, which registers its functions.
pub fn load_library(runtime: Runtime, code: &[u8]) -> Result<Library, LoadError> {
    let name = library::name_of(code)?;
    let mut functions = match runtime {
        Runtime::V1 => v1::registered_functions(code)?,
        _ => v2::registered_functions(runtime, code)?,
    };
    if functions.is_empty() {
        return Err(LoadError::NoFunctions);
    }
    functions.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(Library { name, code: code.to_vec(), functions, runtime })
}
