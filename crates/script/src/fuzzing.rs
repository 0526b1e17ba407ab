//! Fuzz targets, for this crate's tests and for `fuzz/`. Each returns whether it accepts the input, and panics if an
//! invariant fails. `tests/behaviour/abuse.rs` calls library functions with invalid arguments.

use bytes::BytesMut;
use quorate_resp::{Protocol, Reply, Value};

use crate::{
    Call, Host, Limits, LogLevel, Runtime, check_script, eval, load_library, script_flags, sha1_hex,
};

/// Small, as tests are not compiled to be fast.
const LIMITS: Limits = Limits { steps_max: 200_000, memory_bytes_max: 16 << 20, ..Limits::RUN };

const RUNTIMES: [Runtime; 4] = [
    Runtime::V1,
    Runtime::V2 { redis_version: "7.4.0" },
    Runtime::V3 { redis_version: "7.4.0" },
    Runtime::V4 { redis_version: "7.4.0" },
];

/// A host without commands.
struct EchoHost;

impl Host for EchoHost {
    fn steps(&mut self, _: &[Vec<u8>]) -> usize {
        0
    }

    fn call(&mut self, args: &[Vec<u8>], _: bool) -> Value {
        Value::Array(args.iter().map(|arg| Value::Bulk(arg.clone().into())).collect())
    }

    fn stored_bytes(&self) -> usize {
        0
    }

    fn may_call(&mut self, _: &[Vec<u8>]) -> Option<bool> {
        Some(true)
    }

    fn error_propagated(&mut self) {}

    fn log(&mut self, _: LogLevel, _: &[u8]) {}

    fn seed(&mut self) -> u64 {
        7
    }
}

fn run(runtime: Runtime, code: &[u8], args: &[&[u8]]) -> Value {
    let mut reply = Reply::new(Protocol::Resp3);
    let sha = sha1_hex(code);
    let call = Call { sha: &sha, code, keys: &[], args, limits: Limits { runtime, ..LIMITS } };
    eval(call, &mut EchoHost, &mut reply).unwrap_or_else(|abort| reply.error(abort.legacy_text()));
    let mut bytes = BytesMut::from(&reply.take()[..]);
    let value = Value::decode(&mut bytes).expect("replies are well formed").expect("and whole");
    assert!(bytes.is_empty(), "a script has one reply");
    value
}

/// Runs a checking script on both runtimes, and returns whether both accepted the argument. An error reply is a
/// failure.
fn script_accepts(code: &str, argument: &[u8]) -> bool {
    let takes = |runtime| match run(runtime, code.as_bytes(), &[argument]) {
        Value::Integer(taken) => taken == 1,
        Value::Null => false,
        Value::Error(error) if error.windows(12).any(|part| part == b"Script ended") => false,
        other => panic!("{runtime:?}: {other:?}"),
    };
    RUNTIMES.map(takes) == [true; RUNTIMES.len()]
}

/// Checks that decoded JSON survives encoding and decoding again.
pub fn json(text: &[u8]) -> bool {
    script_accepts(
        "local read, value = pcall(cjson.decode, ARGV[1])
         if not read then return 0 end
         local written, text = pcall(cjson.encode, value)
         if not written then return 0 end
         local again = cjson.encode(cjson.decode(text))
         if again ~= text then return redis.error_reply('WRONG ' .. text .. ' is then ' .. again) end
         return 1",
        text,
    )
}

/// Checks that decoded `MessagePack` survives encoding and decoding again.
pub fn msgpack(bytes: &[u8]) -> bool {
    script_accepts(
        "-- Tables as keys have no order that survives decoding. As in Redis, tables below 16 levels are packed as nil.
         local function check_keys(value, depth)
             if type(value) ~= 'table' then return end
             assert(depth <= 16)
             local tables = 0
             for key, inner in pairs(value) do
                 if type(key) == 'table' then tables = tables + 1 end
                 check_keys(key, depth + 1) check_keys(inner, depth + 1)
             end
             assert(tables <= 1)
         end
         local function packed(bytes)
             local all = {cmsgpack.unpack(bytes)}
             check_keys(all, 1)
             return cmsgpack.pack(all)
         end
         local read, bytes = pcall(packed, ARGV[1])
         if not read then return 0 end
         if cmsgpack.pack(cmsgpack.unpack(bytes)) ~= bytes then return redis.error_reply('WRONG') end
         return 1",
        bytes,
    )
}

/// A format of `struct`, a line end, and the bytes for it.
pub fn structure(bytes: &[u8]) -> bool {
    script_accepts(
        "local format, bytes = ARGV[1]:match('^([^\\n]*)\\n(.*)$')
         if not format then return 0 end
         local read = pcall(struct.unpack, format, bytes)
         pcall(struct.pack, format, 1, bytes, 2.5, -1, bytes)
         pcall(struct.size, format)
         return read and 1 or 0",
        bytes,
    )
}

/// The code of a script or of a library. Only text gets as far as Lua.
pub fn code(code: &[u8]) -> bool {
    let compiles = |runtime| {
        let _ = (script_flags(code), load_library(runtime, code));
        let is_script = check_script(runtime, &sha1_hex(code), code).is_ok();
        let reply = || format!("{:?}", run(runtime, code, &[b"argument"]));
        assert_eq!(reply(), reply(), "a script does the same again");
        is_script
    };
    RUNTIMES.map(compiles) == [true; RUNTIMES.len()]
}

#[cfg(test)]
mod tests {
    use quorate_fuzzing::{Allocator, Parser};

    use super::*;

    #[global_allocator]
    static ALLOCATOR: Allocator = Allocator;

    fn owned(all: &[&[u8]]) -> Vec<Vec<u8>> {
        all.iter().map(|bytes| bytes.to_vec()).collect()
    }

    /// The allocation allowance covers the occasional creation of a Lua state.
    fn parser(name: &'static str, accepts: quorate_fuzzing::Accepts, valid: &[&[u8]]) -> Parser {
        Parser::new(name, accepts, owned(valid)).allocates(64 << 20, 5000)
    }

    #[test]
    fn any_json() {
        let valid: [&[u8]; 4] = [
            br#"{"a":[1,-2.5,3e10,null,true,false],"b":{"c":"d\u00e9\n\"","1":[]}}"#,
            b"[[[[1]]],[],{}]",
            b" 12 ",
            br#"["\ud83d\ude00","\u0000"]"#,
        ];
        let words =
            ["\\u", "\\ud800", "null", "[", "{", "\"", "1e999", "-", "nan", "Infinity", "0x10", ",", ":"];
        parser("script-json", json, &valid).words(words).fuzz(2000);
    }

    #[test]
    fn any_msgpack() {
        let valid: [&[u8]; 5] = [
            b"\x93\x01\xa3abc\xcb\x3f\xf8\0\0\0\0\0\0",
            b"\x82\xa1a\x92\x01\xc0\xa1b\xc3",
            b"\xd9\x03xyz\xcd\x01\x00\xd1\xff\x00\xd3\xff\xff\xff\xff\0\0\0\0",
            b"\xdc\x00\x02\x01\x02\xde\x00\x01\x01\x02\xc4\x01x",
            b"\xca\x3f\x80\0\0\x7f\xe0",
        ];
        let words: [&[u8]; 6] =
            [b"\xdd\xff\xff\xff\xff", b"\xdf\x7f\xff\xff\xff", b"\xc1", b"\xdb", b"\x91", b"\x81\x01"];
        parser("script-msgpack", msgpack, &valid).words(words).fuzz(2000);
    }

    #[test]
    fn any_structure() {
        let valid: [&[u8]; 4] = [
            b">I4<i2\n\0\0\0\x05\x01\0",
            b"bBhHlL\n0123456789012345678901234567890",
            b"s\nabc\0",
            b"!4xBc0d\n0\x02ab123456789",
        ];
        parser("script-structure", structure, &valid)
            .words(["c0", "I16", "i9", "!8", "c2147483647", "f", "x", ">"])
            .fuzz(1500);
    }

    #[test]
    fn any_code() {
        let valid: [&[u8]; 5] = [
            b"#!lua flags=no-writes,allow-stale\nreturn {1, 'a', {ok = 'fine'}, false, 2.5}",
            b"local a = redis.call('GET', KEYS[1] or 'x') for i = 1, 10 do a[#a + 1] = i end return a",
            b"return redis.pcall('SET', 'k', ARGV[1], 'EX', 5)",
            b"redis.setresp(3) return {map = {a = 1}, double = 1.5}",
            b"return string.format('%5.2f %s', 1.5, tostring(nil)) .. ('x'):rep(3):gsub('x', '%0%0')",
        ];
        let library = b"#!lua name=lib\nredis.register_function{function_name='f', callback=function(keys, args) return args end}";
        assert!(RUNTIMES.iter().all(|runtime| load_library(*runtime, library).is_ok()));
        let words = [
            "function() ",
            " end ",
            "while true do ",
            "redis.call(",
            "[[",
            "]]",
            "--",
            "\x1bLua",
            "goto ",
            "%b",
            "{",
            "}",
            "...",
        ];
        let valid = [owned(&valid), owned(&[library])].concat();
        let valid: Vec<_> = valid.into_iter().filter(|text| code(text)).collect();
        Parser::new("script-code", code, valid).words(words).allocates(128 << 20, 5000).fuzz(1200);
    }
}
