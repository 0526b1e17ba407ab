//! `FUNCTION` and its subcommands.

use std::collections::BTreeSet;
use std::ptr;
use std::sync::Arc;

use quorate_resp::Reply;
use quorate_script::{Function, Library};

use super::dump as payload;
use crate::rdb::version_max;
use crate::state::scripts::{
    LIBRARIES_BYTES_MAX, LoadedLibrary, SCRIPT_BYTES_MAX, Scripts, registered_bytes,
};
use crate::{Args, Error, Read, State, Write, glob};

fn failed(why: impl Into<String>) -> Error {
    Error::text(format!("ERR {}", why.into()))
}

/// `FUNCTION LOAD [REPLACE] code`
pub(crate) fn load(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let mut replace = false;
    for option in &args.from(2)[..args.len() - 3] {
        if !option.eq_ignore_ascii_case(b"replace") {
            return Err(failed(format!("Unknown option given: {}", String::from_utf8_lossy(option))));
        }
        replace = true;
    }
    let code = args.at(args.len() - 1);
    let library = load_library(write.state, code)?;
    check_functions(write.state, registered_bytes(&library), namesake_bytes(write.state, &library))?;
    let name = library.name.clone();
    add(&mut write.state.scripts, LoadedLibrary::new(library), replace)?;
    reply.bulk(name.as_bytes());
    Ok(())
}

/// Validates a library by running its code.
fn load_library(state: &State, code: &[u8]) -> Result<Library, Error> {
    let first_line = code.split(|byte| *byte == b'\n').next().unwrap_or_default();
    if state.feature_level < State::NEWER_COMMANDS && first_line.last().is_some_and(u8::is_ascii_whitespace) {
        // An older node rejects trailing whitespace on the first line.
        return Err(failed("Invalid library metadata"));
    }
    if code.len() > SCRIPT_BYTES_MAX {
        return Err(failed(format!("Library is longer than {SCRIPT_BYTES_MAX} bytes")));
    }
    quorate_script::load_library(super::runtime(state.feature_level), code)
        .map_err(|error| failed(error.to_string()))
}

/// Rejects functions whose names and descriptions take these bytes, if that passes the memory ceiling. The runtime
/// bounds those of one library, so it has been loaded already.
fn check_functions(state: &State, bytes: usize, replaced_bytes: usize) -> Result<(), Error> {
    if state.feature_level < State::FUNCTIONS_GROWTH {
        return Ok(());
    }
    state.check_bookkeeping(bytes.saturating_sub(state.replacement_credit(replaced_bytes)))
}

/// Returns the registered bytes of the library that this one would replace.
fn namesake_bytes(state: &State, library: &Library) -> usize {
    state.scripts.library(library.name.as_bytes()).map_or(0, registered_bytes)
}

/// Adds a library. After an error, `scripts` is unchanged.
fn add(scripts: &mut Scripts, loaded: Arc<LoadedLibrary>, replace: bool) -> Result<(), Error> {
    let library = &loaded.library;
    let replaced = scripts.library(library.name.as_bytes());
    if replaced.is_some() && !replace {
        return Err(failed(format!("Library '{}' already exists", library.name)));
    }
    let mut names = BTreeSet::new();
    let is_taken = |function: &&Function| {
        scripts
            .function(function.name.as_bytes())
            .is_some_and(|(owner, _)| !replaced.is_some_and(|replaced| ptr::eq(replaced, &owner.library)))
            || !names.insert(function.name.to_ascii_lowercase())
    };
    if let Some(taken) = library.functions.iter().find(is_taken) {
        return Err(failed(format!("Function {} already exists", taken.name)));
    }
    let kept_bytes = scripts.libraries_bytes() - replaced.map_or(0, |replaced| replaced.code.len());
    if kept_bytes + library.code.len() > LIBRARIES_BYTES_MAX {
        return Err(failed(format!("All libraries together are longer than {LIBRARIES_BYTES_MAX} bytes")));
    }
    scripts.remove_library(library.name.as_bytes());
    scripts.add_loaded(loaded);
    Ok(())
}

/// `FUNCTION DELETE library`
pub(crate) fn delete(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    if write.state.scripts.library(&args[2]).is_none() {
        return Err(failed("Library not found"));
    }
    write.state.scripts.remove_library(&args[2]);
    reply.ok();
    Ok(())
}

/// `FUNCTION FLUSH [ASYNC|SYNC]`
pub(crate) fn flush(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    match args.len() {
        2 => {}
        3 if args.is(2, "sync") || args.is(2, "async") => {}
        3 => return Err(failed("FUNCTION FLUSH only supports SYNC|ASYNC option")),
        _ => return Err(Error::subcommand_syntax("FUNCTION", args)),
    }
    write.state.scripts.flush_libraries();
    reply.ok();
    Ok(())
}

/// `FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]`
pub(crate) fn list(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (mut with_code, mut pattern) = (false, None);
    let mut i = 2;
    while i < args.len() {
        if !with_code && args.is(i, "withcode") {
            with_code = true;
        } else if pattern.is_none() && args.is(i, "libraryname") {
            i += 1;
            pattern = Some(args.get(i).ok_or_else(|| failed("library name argument was not given"))?);
        } else {
            return Err(failed(format!("Unknown argument {}", String::from_utf8_lossy(&args[i]))));
        }
        i += 1;
    }
    let wanted = |library: &&Library| {
        pattern.is_none_or(|pattern| glob::matches_ignore_case(pattern, library.name.as_bytes()))
    };
    let libraries: Vec<&Library> = read.state.scripts.libraries().filter(wanted).collect();
    reply.array(libraries.len());
    for library in libraries {
        write_library(library, with_code, reply);
    }
    Ok(())
}

fn write_library(library: &Library, with_code: bool, reply: &mut Reply) {
    reply.map(if with_code { 4 } else { 3 });
    reply.bulk(b"library_name");
    reply.bulk(library.name.as_bytes());
    reply.bulk(b"engine");
    reply.bulk(b"LUA");
    reply.bulk(b"functions");
    reply.array(library.functions.len());
    library.functions.iter().for_each(|function| write_function(function, reply));
    if with_code {
        reply.bulk(b"library_code");
        reply.bulk(&library.code);
    }
}

fn write_function(function: &Function, reply: &mut Reply) {
    reply.map(3);
    reply.bulk(b"name");
    reply.bulk(function.name.as_bytes());
    reply.bulk(b"description");
    reply.bulk_or_null(function.description.as_deref());
    reply.bulk(b"flags");
    reply.set(function.flags.iter().count());
    function.flags.iter().for_each(|flag| reply.simple(flag.name()));
}

/// `FUNCTION STATS`
pub(crate) fn stats(read: &Read<'_>, _: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let scripts = &read.state.scripts;
    reply.map(2);
    reply.bulk(b"running_script");
    reply.null();
    reply.bulk(b"engines");
    reply.map(1);
    reply.bulk(b"LUA");
    reply.map(2);
    reply.bulk(b"libraries_count");
    reply.count(scripts.libraries_count());
    reply.bulk(b"functions_count");
    reply.count(scripts.functions_count());
    Ok(())
}

/// `FUNCTION DUMP`
pub(crate) fn dump(read: &Read<'_>, _: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let codes = read.state.scripts.libraries().map(|library| library.code.as_slice());
    reply.bulk(&payload::write(codes));
    Ok(())
}

/// `FUNCTION RESTORE payload [FLUSH|APPEND|REPLACE]`
pub(crate) fn restore(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    if args.len() > 4 {
        return Err(Error::subcommand_syntax("FUNCTION", args));
    }
    let (flush, replace) = match args.get(3).map(<[u8]>::to_ascii_lowercase).as_deref() {
        None | Some(b"append") => (false, false),
        Some(b"replace") => (false, true),
        Some(b"flush") => (true, false),
        Some(_) => {
            return Err(failed(
                "Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
            ));
        }
    };
    let mut restored = write.state.scripts.clone();
    restored.flush_libraries();
    let mut namesakes_bytes = 0;
    for code in payload::read(version_max(write.state), write.state.buffer_bytes_max(), &args[2])? {
        let library = load_library(write.state, &code)?;
        namesakes_bytes += namesake_bytes(write.state, &library);
        add(&mut restored, LoadedLibrary::new(library), false)?;
        let replaced_bytes = if flush { write.state.scripts.registered_bytes() } else { namesakes_bytes };
        check_functions(write.state, restored.registered_bytes(), replaced_bytes)?;
    }
    if flush {
        write.state.scripts = restored;
    } else {
        let mut joined = write.state.scripts.clone();
        // Remove all replaced libraries first: their functions may reappear in other libraries.
        for library in restored.libraries() {
            if joined.library(library.name.as_bytes()).is_some() {
                if !replace {
                    return Err(failed(format!("Library {} already exists", library.name)));
                }
                joined.remove_library(library.name.as_bytes());
            }
        }
        for loaded in restored.loaded_libraries() {
            add(&mut joined, Arc::clone(loaded), false)?;
        }
        write.state.scripts = joined;
    }
    reply.ok();
    Ok(())
}
