//! Libraries of functions.

use quorate_resp::{Protocol, Reply};
use quorate_script::{Call, Flag, Library, Limits, LoadError, call_function, load_library, sha1_hex};

use super::{Echo, LIMITS, RUNTIMES, reply_text};

fn call(code: &str, function: &str, keys: &[&[u8]], args: &[&[u8]]) -> String {
    let sha = sha1_hex(code.as_bytes());
    let [v1, v2, v3, v4] = RUNTIMES.map(|runtime| {
        let mut reply = Reply::new(Protocol::Resp3);
        let call =
            Call { sha: &sha, code: code.as_bytes(), keys, args, limits: Limits { runtime, ..LIMITS } };
        call_function(call, function, &mut Echo::default(), &mut reply).expect("within its limits");
        reply_text(&mut reply)
    });
    assert_eq!([&v1, &v3, &v4], [&v2; 3]);
    v2
}

fn load(code: &str) -> Result<Library, LoadError> {
    let [v1, v2, v3, v4] = RUNTIMES.map(|runtime| load_library(runtime, code.as_bytes()));
    let functions = [&v1, &v2, &v3, &v4].map(|loaded| loaded.as_ref().map(|library| &library.functions));
    assert_eq!(functions, [functions[1]; 4]);
    v2
}

const CODE: &str = "#!lua name=mylib
local calls = 0
local function one(keys, args)
  calls = calls + 1
  return {calls, keys[1], args[1], redis.call('ECHO', 'x')}
end
redis.register_function('one', one)
redis.register_function{function_name='two', callback=function() return redis.call('NOPE') end,
  flags={'no-writes', 'allow-oom'}, description='does it'}
";

#[test]
fn loading_lists_the_functions() {
    let library = load(CODE).expect("a good library");
    assert_eq!(library.name, "mylib");
    let names: Vec<&str> = library.functions.iter().map(|function| function.name.as_str()).collect();
    assert_eq!(names, ["one", "two"]);
    let two = &library.functions[1];
    assert_eq!(two.description.as_deref(), Some(b"does it".as_slice()));
    assert_eq!(two.flags.iter().collect::<Vec<_>>(), [Flag::NoWrites, Flag::AllowOom]);
}

#[test]
fn functions_keep_no_state_between_calls() {
    for _ in 0..2 {
        assert_eq!(call(CODE, "one", &[b"k"], &[b"a"]), "*4 :1 $1 k $1 a $1 x");
    }
    assert_eq!(call(CODE, "two", &[], &[]), "-ERR no such command script: two, on @user_function:8.");
}

#[test]
fn invalid_libraries_are_rejected() {
    for (code, error) in [
        ("return 1", "Missing library metadata"),
        ("#!lua name=a", "Invalid library metadata"),
        ("#!lua\n", "Library name was not given"),
        ("#!lua name=a name=b\n", "Invalid metadata value, name argument was given multiple times"),
        ("#!lua name=a what=b\n", "Invalid metadata value given: what=b"),
        ("#!php name=a\n", "Engine 'php' not found"),
        (
            "#!lua name=a-b\n",
            "Library names can only contain letters, numbers, or underscores(_) and must be at least one character long",
        ),
        ("#!lua name=a\nreturn 1", "No functions registered"),
        ("#!lua name=a\nbad bad", "Error compiling function: user_function:2: '=' expected near 'bad'"),
        (
            "#!lua name=a\nredis.call('x')",
            "Error registering functions: user_function:2: Script attempted to access nonexistent global variable 'call'",
        ),
        (
            "#!lua name=a\nredis.register_function()",
            "Error registering functions: wrong number of arguments to redis.register_function",
        ),
        (
            "#!lua name=a\nredis.register_function('f', function() end)\nredis.register_function('f', function() end)",
            "Error registering functions: Function already exists in the library",
        ),
        (
            "#!lua name=a\nx = 1",
            "Error registering functions: user_function:2: Attempt to modify a readonly table",
        ),
        ("#!lua name=a\nwhile true do end", "Error registering functions: FUNCTION LOAD timeout"),
    ] {
        let message = load(code).expect_err(code).to_string();
        assert!(message.replace("ERR ", "") == error, "{code}: {message}");
    }
}
