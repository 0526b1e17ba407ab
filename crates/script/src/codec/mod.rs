//! Encodings that both runtimes share. They know nothing of Lua's values, steps or memory.

pub(crate) mod json;
pub(crate) mod json_lexer;
pub(crate) mod msgpack;
pub(crate) mod number;
pub(crate) mod structs;
