//! Identifies and skips value types that Quorate does not support.
//!
//! Redis and Valkey share the type numbers up to 21 and assign later ones independently, so their meaning depends on
//! which server wrote the file.
//!
//! | type | in a file of Redis | in a file of Valkey |
//! |---|---|---|
//! | 7 | id module… | the same |
//! | 23 | supported | count ( path count ( name value )* )* |
//! | 24 | supported | count ( member at:8 )* |
//! | 28 | count ( 0 \| 1 next ) ( index kind value )* | |
//!
//! Unless noted, numbers are lengths and the rest are strings. An array's `value` is a string if its `kind` is 0 or 3,
//! and has 8 bytes if it is 1 or 2.

use std::io::Read;

use quorate_commands::rdb::kind::*;
use quorate_commands::rdb::{Dialect, Source as _};

use super::input::Input;
use super::value::{MODULE_1, MODULE_2, module_name, skip_module};
use crate::Error;

/// Hashes of Redis 8.10 that refer to a template elsewhere in the file: the template's id, then the values.
pub(super) const HASH_TEMPLATE_LISTPACK_REFERENCE: u8 = 30;
pub(super) const HASH_TEMPLATE_REFERENCE: u8 = 32;
/// An array of Redis 8.8.
const ARRAY: u8 = 28;

/// How the parser treats a value type.
pub(super) enum Support {
    Supported,
    /// Unsupported but skippable, with a description.
    Skippable(&'static str),
    /// Its length is unknown, so parsing cannot continue.
    Unknown(String),
}

pub(super) fn support(kind: u8, maker: Dialect) -> Support {
    match (kind, maker) {
        (MODULE_1, _) => Support::Unknown("a module value in the format of a Redis 4 pre-release".into()),
        (MODULE_2, _) => Support::Skippable("a module value"),
        (STRING..=SORTED_SET_2 | HASH_ZIPMAP..=SHARED_MAX, _) => Support::Supported,
        (STREAM_4 | STREAM_5 | HASH_TEMPLATE_LISTPACK..=HASH_TEMPLATE_REFERENCE, Dialect::Redis) => {
            Support::Supported
        }
        (HASH_METADATA_PRE_GA..=HASH_LISTPACK_EX, Dialect::Redis)
        | (HASH_METADATA_PRE_GA, Dialect::Valkey) => Support::Supported,
        (ARRAY, Dialect::Redis) => Support::Skippable("an array"),
        (23, Dialect::Valkey) => Support::Skippable("a path hash"),
        (24, Dialect::Valkey) => Support::Skippable("a set with member expiries"),
        _ => Support::Unknown(format!("unknown value type {kind}, probably from a newer server,")),
    }
}

/// Describes a type, given its name in `TYPE` or in a module.
pub(crate) fn describe_type(name: &str) -> String {
    match name {
        "vectorset" => "a vector set".into(),
        "array" => "an array".into(),
        name => format!("a value of type {name}"),
    }
}

/// Skips an unsupported value, and returns a description of its type.
pub(super) fn skip(kind: u8, what: &str, input: &mut Input<impl Read>) -> Result<String, Error> {
    match kind {
        MODULE_2 => {
            let name = module_name(input.length()?);
            skip_module(input)?;
            return Ok(describe_type(&name));
        }
        ARRAY => {
            let count = input.length()?;
            if input.length()? == 1 {
                input.length()?;
            }
            for _ in 0..count {
                input.length()?;
                match input.length()? {
                    0 | 3 => input.skip_string()?,
                    1 | 2 => input.skip(8)?,
                    kind => return Err(input.corrupt(format!("corrupt array: unknown element type {kind}"))),
                }
            }
        }
        23 => {
            for _ in 0..input.length()? {
                input.skip_string()?;
                for _ in 0..input.length()? {
                    input.skip_string()?;
                    input.skip_string()?;
                }
            }
        }
        _ => {
            for _ in 0..input.length()? {
                input.skip_string()?;
                input.skip(8)?;
            }
        }
    }
    Ok(what.to_owned())
}
