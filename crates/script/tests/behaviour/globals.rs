//! The globals that a script can reach in runtime V2, none of which it can change.

use quorate_resp::{Protocol, Reply};
use quorate_script::{Call, Limits, Runtime, call_function, load_library, sha1_hex};

use super::{Echo, V2, check_v1, check_v2, reply_text, run_v2};

/// Tries to change every table that is reachable from `_G` and from a string, and returns how many there are.
const CHANGE_ALL: &str = "
    local seen, count = {[KEYS or 0] = true, [ARGV or 0] = true}, 0
    local function visit(t)
      if type(t) ~= 'table' or seen[t] then return end
      seen[t], count = true, count + 1
      for _, change in ipairs({
        function() t.new = 1 end, function() t[next(t) or 1] = nil end, function() rawset(t, 1, 1) end,
        function() setmetatable(t, {}) end, function() table.insert(t, 1) end,
      }) do
        local ok, why = pcall(change)
        assert(not ok and why:find('Attempt to modify a readonly table'), why)
      end
      visit(getmetatable(t))
      for _, value in pairs(t) do visit(value) end
    end
    visit(_G) visit(getmetatable('')) visit(getfenv(1)) visit(getfenv(pairs))
    return count";

fn call(library: &str) -> String {
    let (code, mut reply) = (library.as_bytes(), Reply::new(Protocol::Resp3));
    load_library(V2, code).expect(library);
    let call = Call {
        sha: &sha1_hex(code),
        code,
        keys: &[],
        args: &[],
        limits: Limits { runtime: V2, ..Limits::RUN },
    };
    call_function(call, "f", &mut Echo::default(), &mut reply).expect("within its limits");
    reply_text(&mut reply)
}

#[test]
fn nothing_shared_can_be_changed() {
    assert_eq!(run_v2(CHANGE_ALL), ":13");
    let library = format!(
        "#!lua name=a\nlocal KEYS, ARGV, early = nil, nil, _G
         redis.register_function('f', function() local _G = early {CHANGE_ALL} end)"
    );
    assert_eq!(call(&library), ":15");
}

#[test]
fn files_and_bytecode_are_out_of_reach() {
    for name in ["foo", "print", "dofile", "loadfile", "require", "module", "io", "package", "debug"] {
        let expected = format!(
            "-ERR user_script:1: Script attempted to access nonexistent global variable '{name}' script: SHA, on @user_script:1."
        );
        assert_eq!(run_v2(&format!("return {name}")), expected);
    }
    check_v2(&[
        ("return {os.time == nil, loadstring(string.dump(function() end)) == nil}", "*2 :1 :1"),
        (
            "return {getfenv(0) == _G, getfenv(redis.call) == _G, getfenv(loadstring('')) == _G}",
            "*3 :1 :1 :1",
        ),
    ]);
}

/// The union of what `pairs` lists in Redis 8.2 and Valkey 9.1.
const GLOBALS: &[(&str, &str)] = &[
    (
        "_G",
        "ARGV KEYS _G _VERSION __redis__err__handler __server__err__handler assert bit cjson cmsgpack collectgarbage \
         coroutine error gcinfo getmetatable ipairs load loadstring math next os pairs pcall rawequal rawget rawset redis \
         select server setmetatable string struct table tonumber tostring type unpack xpcall",
    ),
    ("bit", "arshift band bnot bor bswap bxor lshift rol ror rshift tobit tohex"),
    (
        "cjson",
        "_NAME _VERSION decode decode_invalid_numbers decode_max_depth encode encode_invalid_numbers encode_keep_buffer \
         encode_max_depth encode_number_precision encode_sparse_array new null",
    ),
    ("cmsgpack", "_COPYRIGHT _DESCRIPTION _NAME _VERSION pack unpack unpack_limit unpack_one"),
    ("coroutine", "create resume running status wrap yield"),
    (
        "math",
        "abs acos asin atan atan2 ceil cos cosh deg exp floor fmod frexp huge ldexp log log10 max min mod modf pi pow rad \
         random randomseed sin sinh sqrt tan tanh",
    ),
    ("os", "clock"),
    (
        "server",
        "LOG_DEBUG LOG_NOTICE LOG_VERBOSE LOG_WARNING REDIS_VERSION REDIS_VERSION_NUM REPL_ALL REPL_AOF REPL_NONE \
         REPL_REPLICA REPL_SLAVE SERVER_NAME VALKEY_VERSION VALKEY_VERSION_NUM acl_check_cmd breakpoint call debug \
         error_reply log pcall replicate_commands set_repl setresp sha1hex status_reply",
    ),
    ("string", "byte char dump find format gfind gmatch gsub len lower match rep reverse sub upper"),
    ("struct", "pack size unpack"),
    ("table", "concat foreach foreachi getn insert maxn remove setn sort"),
];

#[test]
fn every_global_of_redis_and_valkey_exists() {
    for (table, names) in GLOBALS {
        let code = format!(
            "for name in ('{names}'):gmatch('%S+') do assert(rawget({table}, name), name) end return 1"
        );
        assert_eq!(run_v2(&code), ":1", "{table}");
    }
    check_v2(&[(
        "local _, e = xpcall(function() error('x') end, __redis__err__handler) return {e.err, e.source, e.line}",
        "*3 $20 ERR user_script:1: x $12 @user_script :1",
    )]);
}

#[test]
fn an_environment_lasts_for_one_run() {
    let code = "local same = getfenv(1) == _G and getfenv(0) == _G setfenv(0, {}) setfenv(1, {x = 5}) return {same, x}";
    check_v2(&[(code, "*2 :1 :5"), (code, "*2 :1 :5")]);
}

#[test]
fn server_is_another_name_for_redis() {
    check_v2(&[
        ("return {server == redis, server.call('ECHO', 'x')}", "*2 :1 $1 x"),
        ("return {redis.REDIS_VERSION, redis.REDIS_VERSION_NUM == 0x070400}", "*2 $5 7.4.0 :1"),
        (
            "return {server.SERVER_NAME, server.VALKEY_VERSION, server.VALKEY_VERSION_NUM == 0x080000}",
            "*3 $5 redis $5 8.0.0 :1",
        ),
    ]);
    let library =
        "#!lua name=a\nserver.register_function('f', function() return server.call('ECHO', 'x') end)";
    assert_eq!(call(library), "$1 x");
    assert!(load_library(Runtime::V1, library.as_bytes()).is_err());
    check_v1(&[("return rawget(_G, 'server') == nil", ":1")]);
}

#[test]
fn pairs_visits_every_key_and_arrays_in_order() {
    check_v2(&[
        (
            "local t, s = {}, '' for i = 1, 9 do t[i] = i end for k in pairs(t) do s = s .. k end return s",
            "$9 123456789",
        ),
        (
            "local n = 0 for _, v in pairs({[{}] = 1, [{}] = 2, [next] = 4, x = 8}) do n = n + v end return n",
            ":15",
        ),
        ("local t = {a = 1, b = 2, c = 3} for k in pairs(t) do t[k] = nil end return next(t) == nil", ":1"),
    ]);
}

#[test]
fn serialized_tables_have_sorted_keys() {
    check_v2(&[(
        "return cjson.encode({longprefix_b = 1, longprefix_a = 2, [10] = 3, [-1.5] = 4, [-20] = 5, [2] = 6, [''] = 7})",
        r#"$70 {"-20":5,"-1.5":4,"2":6,"10":3,"":7,"longprefix_a":2,"longprefix_b":1}"#,
    )]);
}

#[test]
fn empty_json_arrays_can_be_kept() {
    check_v2(&[
        ("cjson.decode_array_with_array_mt(true) return cjson.encode(cjson.decode('[[],{}]'))", "$7 [[],{}]"),
        ("return cjson.encode(cjson.decode('[[],{}]'))", "$7 [{},{}]"),
    ]);
}

#[test]
fn results_that_c_leaves_to_the_cpu_are_fixed() {
    check_v2(&[
        ("local nan = 0/0 return tostring(nan) .. -nan .. ('%f'):format(-nan)", "$12 -nan-nan-nan"),
        ("local nan = 0/0 return struct.pack('df', nan, nan) == struct.pack('df', -nan, -nan)", ":1"),
        ("return ('%d %x %x'):format(1e30, -1, 1e30)", "$39 -9223372036854775808 ffffffffffffffff 0"),
        ("return ('abc'):sub(1e30)", "$3 abc"),
        ("local x = 1.1 return x ^ 77.7 == math.pow(x, 77.7) and 1.1 ^ 77.7 == x ^ 77.7", ":1"),
    ]);
}

/// CVE-2025-46817
#[test]
fn indexes_at_the_limits_of_int_do_not_overflow() {
    check_v2(&[
        ("return {unpack({[2^31 - 2] = 1, [2^31 - 1] = 2}, 2^31 - 2, 2^31 - 1)}", "*2 :1 :2"),
        ("return {unpack({7, [-2^31] = 1}, -2^31, -2^31)}", "*1 :1"),
        ("return (pcall(unpack, {1, 2, 3}, -2^31, 2^31 - 1))", "_"),
    ]);
}

#[test]
fn arrays_are_moved_and_sorted_as_by_lua() {
    check_v2(&[(
        "for n = 0, 70 do
           for _, convert in ipairs({tonumber, tostring}) do
             local fast, plain = {}, {}
             for i = 1, n do
               local value, at = convert(math.random(20)), math.random(i)
               table.insert(fast, at, value)
               for j = i, at + 1, -1 do plain[j] = plain[j - 1] end
               plain[at] = value
             end
             for i = n, n / 2 + 1, -1 do
               local at = math.random(i)
               assert(table.remove(fast, at) == plain[at])
               for j = at, i do plain[j] = plain[j + 1] end
             end
             assert(table.concat(fast, ' ') == table.concat(plain, ' '))
             table.sort(fast) table.sort(plain, function(a, b) return a < b end)
             assert(table.concat(fast, ' ') == table.concat(plain, ' '))
           end
         end return 1",
        ":1",
    )]);
}
