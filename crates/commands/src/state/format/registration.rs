//! What a library has registered, as a snapshot stores it. Loading the snapshot thus runs no Lua.
//!
//! ```text
//! registration := text function*                       the library's name
//! function     := text flags:u8 described:u8 text?     its name, and its description if `described` is 1
//! text         := bytes:u32 bytes
//! ```
//!
//! Bit N of `flags` is element N of [`Flag::ALL`].

use quorate_script::{Flag, Flags, Function, Library, Runtime};

pub(super) fn encode(library: &Library) -> Vec<u8> {
    let mut out = Vec::new();
    put_text(&mut out, library.name.as_bytes());
    for Function { name, description, flags } in &library.functions {
        put_text(&mut out, name.as_bytes());
        out.push((0..).zip(Flag::ALL).map(|(bit, flag)| u8::from(flags.has(flag)) << bit).sum());
        out.push(u8::from(description.is_some()));
        if let Some(description) = description {
            put_text(&mut out, description);
        }
    }
    out
}

/// Returns `None` if the bytes are corrupt.
pub(super) fn decode(mut bytes: &[u8], code: Vec<u8>, runtime: Runtime) -> Option<Library> {
    let (name, mut functions) = (take_name(&mut bytes)?, Vec::new());
    while !bytes.is_empty() {
        let name = take_name(&mut bytes)?;
        let bits = *bytes.split_off_first().filter(|bits| **bits >> Flag::ALL.len() == 0)?;
        let set = (0..).zip(Flag::ALL).filter(|(bit, _)| bits >> bit & 1 == 1);
        let flags = set.fold(Flags::default(), |flags, (_, flag): (u8, Flag)| flags.with(flag));
        let description = match bytes.split_off_first()? {
            0 => None,
            1 => Some(take_text(&mut bytes)?.to_vec()),
            _ => return None,
        };
        functions.push(Function { name, description, flags });
    }
    Some(Library { name, code, functions, runtime })
}

fn put_text(out: &mut Vec<u8>, text: &[u8]) {
    let bytes = u32::try_from(text.len()).expect("the memory limit of scripts bounds it");
    out.extend_from_slice(&bytes.to_le_bytes());
    out.extend_from_slice(text);
}

fn take_text<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = u32::from_le_bytes(bytes.split_off(..4)?.try_into().ok()?);
    bytes.split_off(..usize::try_from(length).ok()?)
}

fn take_name(bytes: &mut &[u8]) -> Option<String> {
    str::from_utf8(take_text(bytes)?).ok().map(str::to_owned)
}
