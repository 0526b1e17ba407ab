"""The data of a set: every type in every encoding, and every command that writes.

The log keeps commands, not what they have done, so each of them is there once at least. `round` is called twice,
before a snapshot and after it: its results are then read from the snapshot and made anew from the log.
"""

import hashlib
import itertools

from harness import Client, ErrorReply

YEAR_2100 = 4_102_444_800
MANY = 300

USERS = {
    "reader": ["on", ">a password", "~read:*", "%R~shared:*", "resetchannels", "&news.*", "+@read", "-keys"],
    "writer": ["on", "#" + "ab" * 32, "allkeys", "allchannels", "+@all", "-@dangerous", "(~own:* +config|get)"],
    "scripted": ["on", ">scripted", "~*", "+@all", "-keys"],
    "nobody": ["off", "nopass", "resetkeys", "-@all"],
}

SETTINGS = {
    "maxmemory": "3gb",
    "maxmemory-policy": "volatile-lfu",
    "notify-keyspace-events": "KEA",
    "timeout": "900",
    "slowlog-max-len": "77",
    "client-output-buffer-limit": "pubsub 64mb 16mb 90",
    "latency-tracking-info-percentiles": "50 90 99.99",
    "hash-max-listpack-entries": "100",
    "acl-pubsub-default": "allchannels",
    "appendonly": "yes",
}

LIBRARY = """#!lua name=%s
local function add(keys, args) return redis.call('INCRBY', keys[1], args[1]) end
redis.register_function('%s_add', add)
redis.register_function{function_name='%s_get', callback=function(keys) return redis.call('GET', keys[1]) end, flags={'no-writes'}}
"""

# Chance, time and the order of tables: all of it is the same whenever the log is applied again.
SCRIPT = """
local time = redis.call('TIME')
for i = 1, 20 do redis.call('RPUSH', KEYS[1], math.random(1000000)) end
redis.call('RPUSH', KEYS[1], time[1], time[2], redis.call('SRANDMEMBER', KEYS[2]))
for name, value in pairs({one = 1, two = 2, three = 0.1, four = -0}) do redis.call('RPUSH', KEYS[1], name, value) end
return redis.sha1hex(ARGV[1])
"""
SCRIPT_DIGEST = hashlib.sha1(SCRIPT.encode()).hexdigest()


def pattern(size: int, seed: int = 1) -> bytes:
    """Bytes of every value that are the same each time, and that compress."""
    return b"".join(b"%08d " % (seed * 7919 + i) * 8 + bytes(range(256)) for i in range(size // 328 + 1))[:size]


class Writer:
    """Sends each command to the next node, so that the log has batches of all of them."""

    def __init__(self, clients: list[Client]):
        self.clients, self.next, self.used = clients, itertools.cycle(clients), set()

    def __call__(self, *arguments):
        self.used.add(str(arguments[0]).upper())
        return next(self.next)(*arguments)

    def refused(self, *arguments):
        """A command that fails when it is applied; the log has it nevertheless."""
        try:
            self(*arguments)
        except ErrorReply:
            return
        raise SystemExit(f"{arguments} is not refused")


def users_and_settings(to: Writer) -> None:
    """`round` needs these users."""
    for user, rules in {**USERS, "deleted": ["on"]}.items():
        to("ACL", "SETUSER", user, *rules)
    to("ACL", "DELUSER", "deleted")
    to("CONFIG", "SET", *(part for pair in SETTINGS.items() for part in pair))


def round(to: Writer, p: str):
    """Writes everything, all keys beginning with `p`."""
    strings(to, p)
    lists(to, p)
    sets(to, p)
    sorted_sets(to, p)
    hashes(to, p)
    streams(to, p)
    bits_and_places(to, p)
    keys(to, p)
    transactions(to, p)
    scripts(to, p)
    waiting(to, p)
    since_redis_7_4(to, p)


def since_redis_7_4(to, p):
    """Field expiry and the other commands of Redis 7.4 to 8 and Valkey 9."""
    for key, fields in ((p + "hash:timed-packed", 6), (p + "hash:timed-table", 600)):
        to("HSET", key, *itertools.chain(*((f"f{i}", i) for i in range(fields))))
        to("HEXPIREAT", key, YEAR_2100, "FIELDS", 2, "f0", "f1")
        to("HPEXPIREAT", key, YEAR_2100 * 1000 + 7, "FIELDS", 1, "f2")
        to("HPERSIST", key, "FIELDS", 1, "f1")
        to("HEXPIRE", key, 0, "FIELDS", 1, "f3")
        to("HPEXPIRE", key, 0, "FIELDS", 1, "f4")
        to("HGETDEL", key, "FIELDS", 1, "f5")
        to("HSETEX", key, "EXAT", YEAR_2100 + 1, "FIELDS", 1, "set", "with an expiry")
        to("HGETEX", key, "EXAT", YEAR_2100 + 2, "FIELDS", 1, "f1")
    to("MSETEX", 2, p + "msetex:a", 1, p + "msetex:b", 2, "EXAT", YEAR_2100)
    to("SET", p + "msetex:a", "replaced", "IFEQ", 1, "KEEPTTL")
    to("DELIFEQ", p + "msetex:b", 2)
    key = p + "stream:acked"
    for i in range(1, 5):
        to("XADD", key, f"{i}-1", "n", i)
    to("XGROUP", "CREATE", key, "group", 0)
    to("XREADGROUP", "GROUP", "group", "worker", "COUNT", 3, "STREAMS", key, ">")
    to("XACKDEL", key, "group", "IDS", 1, "1-1")
    to("XDELEX", key, "DELREF", "IDS", 1, "2-1")


def strings(to, p):
    to("SET", p + "string:int", 1234567890123)
    to("SET", p + "string:negative", -9223372036854775808)
    to("SET", p + "string:embstr", "short")
    to("SET", p + "string:empty", "")
    to("SET", p + "string:raw", pattern(100))
    to("SET", p + "string:utf-8", "Grüße, 世界 🌍")
    to("SET", p + "string:of-several-blocks", pattern(150_000, 2))
    to("SET", p + "string:of-several-segments", pattern(1_200_000, 3))
    to("SET", p + "string:expires", "in 2100", "EXAT", YEAR_2100)
    to("SET", p + "string:kept", "in 2100", "PXAT", YEAR_2100 * 1000 + 123)
    to("SET", p + "string:kept", "changed", "KEEPTTL")
    to("SET", p + "string:gone", "by the time that anybody looks", "PX", 300)
    to("SETEX", p + "string:hour", 3600, "an hour")
    to("PSETEX", p + "string:minute", 60000, "a minute")
    to("SETNX", p + "string:nx", 1)
    to("SETNX", p + "string:nx", 2)
    to("SETRANGE", p + "string:range", 10, "after zeros")
    to("APPEND", p + "string:range", " and more")
    to("GETSET", p + "string:getset", "first")
    to("GETSET", p + "string:getset", "second")
    to("GETEX", p + "string:getset", "EXAT", YEAR_2100 + 1)
    to("MSET", p + "string:m1", "one", p + "string:m2", "two")
    to("MSETNX", p + "string:m3", "three", p + "string:m4", "four")
    to("GETDEL", p + "string:m4")
    for command in (["INCR"], ["DECR"], ["INCRBY", 50], ["DECRBY", 8]):
        to(command[0], p + "counter", *command[1:])
    to("INCRBYFLOAT", p + "float", "3.0e3")
    to("INCRBYFLOAT", p + "float", "0.1")
    to.refused("INCR", p + "string:embstr")


def lists(to, p):
    to("RPUSH", p + "list:packed", *range(20), "text", "", pattern(50))
    to("RPUSH", p + "list:large", *[f"element {i:06}" for i in range(3000)])
    to("RPUSH", p + "list:huge-element", "small", pattern(20_000, 4), "small")
    to("LPUSH", p + "list:changed", *"fedcba")
    to("LINSERT", p + "list:changed", "BEFORE", "c", "b and a half")
    to("LINSERT", p + "list:changed", "AFTER", "c", "c and a half")
    to("LSET", p + "list:changed", 0, "A")
    to("LREM", p + "list:changed", 1, "d")
    to("LPUSHX", p + "list:changed", "front")
    to("RPUSHX", p + "list:changed", "back")
    to("RPUSHX", p + "list:none", "back")
    to("RPOP", p + "list:large", 10)
    to("LPOP", p + "list:large")
    to("LTRIM", p + "list:large", 5, 2500)
    to("RPOPLPUSH", p + "list:large", p + "list:moved")
    to("LMOVE", p + "list:large", p + "list:moved", "LEFT", "RIGHT")
    to("LMPOP", 2, p + "list:none", p + "list:large", "LEFT", "COUNT", 3)


def sets(to, p):
    to("SADD", p + "set:ints", *range(-100, 1000, 7))
    to("SADD", p + "set:packed", "a", "b", "c", 1, "")
    to("SADD", p + "set:table", *[f"member {i}" for i in range(1500)])
    to("SADD", p + "set:long-member", pattern(300, 5), "short")
    to("SREM", p + "set:packed", "b")
    to("SMOVE", p + "set:packed", p + "set:ints-no-more", "a")
    to("SPOP", p + "set:table", 40)
    to("SPOP", p + "set:ints")
    to("SDIFFSTORE", p + "set:diff", p + "set:ints", p + "set:packed")
    to("SINTERSTORE", p + "set:inter", p + "set:ints", p + "set:diff")
    to("SUNIONSTORE", p + "set:union", p + "set:packed", p + "set:long-member")


def sorted_sets(to, p):
    to("ZADD", p + "zset:packed", 1, "one", 2.5, "two and a half", "-inf", "least", "inf", "most", -0.0, "zero")
    to("ZADD", p + "zset:large", *itertools.chain(*((i / 7, f"member {i}") for i in range(1200))))
    to("ZADD", p + "zset:lex", *itertools.chain(*((0, c) for c in "abcdefghij")))
    to("ZADD", p + "zset:packed", "XX", "GT", "CH", 3, "one")
    to("ZINCRBY", p + "zset:packed", 0.1, "one")
    to("ZREM", p + "zset:packed", "most")
    to("ZPOPMIN", p + "zset:large", 3)
    to("ZPOPMAX", p + "zset:large")
    to("ZMPOP", 1, p + "zset:large", "MIN", "COUNT", 2)
    to("ZREMRANGEBYRANK", p + "zset:large", 0, 9)
    to("ZREMRANGEBYSCORE", p + "zset:large", 100, "(110")
    to("ZREMRANGEBYLEX", p + "zset:lex", "[c", "(e")
    to("ZRANGESTORE", p + "zset:range", p + "zset:large", 10, 20)
    to("ZUNIONSTORE", p + "zset:union", 2, p + "zset:packed", p + "zset:lex", "WEIGHTS", 2, 0.5, "AGGREGATE", "MAX")
    to("ZINTERSTORE", p + "zset:inter", 2, p + "zset:range", p + "zset:large")
    to("ZDIFFSTORE", p + "zset:diff", 2, p + "zset:lex", p + "zset:packed")


def hashes(to, p):
    to("HSET", p + "hash:packed", "name", "Ada", "number", 36, "", "of no name", "bytes", bytes(range(256))[:60])
    to("HSET", p + "hash:table", *itertools.chain(*((f"field {i}", i * i) for i in range(1000))))
    to("HSET", p + "hash:long-value", "text", pattern(5000, 6))
    to("HMSET", p + "hash:packed", "more", 1, "float", 0.5)
    to("HSETNX", p + "hash:packed", "name", "Grace")
    to("HINCRBY", p + "hash:packed", "number", -6)
    to("HINCRBYFLOAT", p + "hash:packed", "float", "1e-3")
    to("HDEL", p + "hash:table", "field 1", "field 2")
    to("EXPIREAT", p + "hash:table", YEAR_2100)


def streams(to, p):
    key = p + "stream"
    for i in range(1, 301):
        to("XADD", key, f"{1_700_000_000_000 + i}-{i % 3}", "number", i, "text", f"entry {i}")
    to("XADD", key, "MAXLEN", "=", 280, "1700000001000-*", "other", "fields")
    to("XADD", key, "*", "id", "of the agreed time")
    to("XDEL", key, "1700000000100-1")
    to("XGROUP", "CREATE", key, "workers", 0)
    to("XGROUP", "CREATE", key, "late", "$")
    to("XGROUP", "CREATE", key, "none", 0)
    to("XGROUP", "DESTROY", key, "none")
    to("XGROUP", "CREATECONSUMER", key, "workers", "deleted")
    to("XREADGROUP", "GROUP", "workers", "a", "COUNT", 20, "STREAMS", key, ">")
    to("XREADGROUP", "GROUP", "workers", "b", "COUNT", 10, "STREAMS", key, ">")
    to("XREADGROUP", "GROUP", "workers", "deleted", "COUNT", 1, "STREAMS", key, ">")
    to("XGROUP", "DELCONSUMER", key, "workers", "deleted")
    to("XACK", key, "workers", "1700000000025-1", "1700000000026-2", "1700000000027-0")
    to("XCLAIM", key, "workers", "c", 0, "1700000000030-0", "TIME", 1_700_000_000_000, "RETRYCOUNT", 5)
    to("XAUTOCLAIM", key, "workers", "c", 0, "1700000000040-0", "COUNT", 2)
    to("XGROUP", "SETID", key, "late", "1700000000200-2", "ENTRIESREAD", 180)
    to("XTRIM", key, "MINID", "1700000000024-0")
    to("XGROUP", "CREATE", p + "stream:idle-consumer", "workers", 0, "MKSTREAM")
    to("XGROUP", "CREATECONSUMER", p + "stream:idle-consumer", "workers", "idle")
    to("XADD", p + "stream:large-entry", "1-1", "data", pattern(50_000, 7))
    to("XADD", p + "stream:emptied", "5-5", "a", "b")
    to("XDEL", p + "stream:emptied", "5-5")
    to("XSETID", p + "stream:emptied", "9-9", "ENTRIESADDED", 12, "MAXDELETEDID", "5-5")


def bits_and_places(to, p):
    for bit in (1, 7, 1000, 80_000):
        to("SETBIT", p + "bits", bit, 1)
    numbers = ["SET", "u8", "#1", 200, "OVERFLOW", "SAT", "INCRBY", "u8", "#1", 100, "SET", "i63", 64, -5]
    to("BITFIELD", p + "field", *numbers)
    to("BITOP", "NOT", p + "bits:not", p + "bits")
    to("BITOP", "XOR", p + "bits:xor", p + "bits", p + "field")
    to("PFADD", p + "hll:sparse", *range(50))
    to("PFADD", p + "hll:dense", *range(20_000))
    to("PFADD", p + "hll:made-dense", 1, 2, 3)
    to("PFDEBUG", "TODENSE", p + "hll:made-dense")
    to("PFMERGE", p + "hll:merged", p + "hll:sparse", p + "hll:dense")
    cities = [13.361389, 38.115556, "Palermo", 15.087269, 37.502669, "Catania", 12.496366, 41.902782, "Rome"]
    to("GEOADD", p + "places", *cities)
    to("GEOSEARCHSTORE", p + "places:near", p + "places", "FROMMEMBER", "Palermo", "BYRADIUS", 200, "km")
    to("GEORADIUS", p + "places", 15, 37, 300, "km", "STOREDIST", p + "places:distances")
    to("GEORADIUSBYMEMBER", p + "places", "Rome", 1000, "km", "STORE", p + "places:all")


def keys(to, p):
    for name in ("copied", "renamed", "moved", "deleted", "unlinked", "persistent", "shorter"):
        to("SET", f"{p}key:{name}", name)
    to("COPY", p + "key:copied", p + "key:copy")
    to("COPY", p + "list:large", p + "list:large", "DB", 9)
    to("RENAME", p + "key:renamed", p + "key:new-name")
    to("RENAMENX", p + "key:copied", p + "key:new-name")
    to("MOVE", p + "key:moved", 3)
    to("DEL", p + "key:deleted", p + "key:none")
    to("UNLINK", p + "key:unlinked")
    to("EXPIRE", p + "key:persistent", 100)
    to("PERSIST", p + "key:persistent")
    to("PEXPIREAT", p + "key:shorter", YEAR_2100 * 1000 + 999)
    to("PEXPIREAT", p + "key:shorter", YEAR_2100 * 1000 + 500, "LT")
    to("PEXPIRE", p + "key:new-name", 50, "GT")
    to("TOUCH", p + "key:copy")
    to("SORT", p + "set:ints", "DESC", "LIMIT", 0, 10, "STORE", p + "list:sorted")
    # Made by this version, whichever that is.
    for kind in ("zset:packed", "stream", "hll:sparse"):
        to("RESTORE", f"{p}restored:{kind}", YEAR_2100 * 1000, to("DUMP", p + kind), "ABSTTL")
        to("RESTORE-ASKING", f"{p}asked:{kind}", 0, to("DUMP", p + kind), "REPLACE")
    for database in (1, 2, 7, 15):
        client = to.clients[database % len(to.clients)]
        client("SELECT", database)
        client("SET", p + "database", database)
        client("HSET", p + "hash", "in database", database)
        client("SELECT", 0)
    to("SWAPDB", 1, 2)
    client = to.clients[0]
    client("SELECT", 12)
    client("SET", "flushed", 1)
    client("FLUSHDB")
    # Enough of them for a tree of some depth.
    client("SELECT", 4)
    client("MSET", *itertools.chain(*((f"{p}many:{i}", i * i) for i in range(MANY))))
    client.pipeline([("EXPIREAT", f"{p}many:{i}", YEAR_2100 + i) for i in range(0, MANY, 7)])
    client.pipeline([("DEL", f"{p}many:{i}") for i in range(0, MANY, 11)])
    client("SELECT", 0)
    to.used.add("FLUSHDB")


def transactions(to, p):
    client = to.clients[1]
    client("WATCH", p + "counter", p + "none")
    client("MULTI")
    client("INCR", p + "counter")
    client("SELECT", 5)
    client("RPUSH", p + "transaction", "in database 5")
    client("LPUSH", p + "transaction", "first")
    client("INCR", p + "transaction")
    client("SELECT", 0)
    client("EXEC")


def scripts(to, p):
    name = p.strip(":").replace("-", "_")
    to("FUNCTION", "LOAD", LIBRARY % (name, name, name))
    to("FUNCTION", "LOAD", LIBRARY % ("other", "other", "other"))
    to("FUNCTION", "DELETE", "other")
    to("FCALL", f"{name}_add", 1, p + "function", 42)
    to("EVAL", SCRIPT, 2, p + "script", p + "set:table", "something")
    to("EVALSHA", to("SCRIPT", "LOAD", SCRIPT), 2, p + "script", p + "set:ints", "something")
    to.refused("EVAL", "redis.call('SET', KEYS[1], 'stays'); error('after a write')", 1, p + "script:failed")
    # In the log it names its user, who may not do everything.
    with Client(to.clients[0].port, user="scripted", password="scripted") as limited:
        limited("EVAL", "redis.call('SET', KEYS[1], redis.pcall('KEYS', '*').err and 'refused')", 1, p + "script:user")


def waiting(to, p):
    """One that waits, and one that does not have to."""
    first, second = to.clients[0], to.clients[1]
    for wait, give in (
        (("BLPOP", p + "wait", 20), ("RPUSH", p + "wait", 1, 2, 3)),
        (("BRPOP", p + "wait:2", 20), ("RPUSH", p + "wait:2", 1, 2, 3)),
        (("BLMOVE", p + "wait:3", p + "waited", "LEFT", "RIGHT", 20), ("RPUSH", p + "wait:3", "a", "b")),
        (("BRPOPLPUSH", p + "wait:4", p + "waited", 20), ("RPUSH", p + "wait:4", "c", "d")),
        (("BLMPOP", 20, 1, p + "wait:5", "LEFT", "COUNT", 2), ("RPUSH", p + "wait:5", "a", "b", "c")),
        (("BZPOPMIN", p + "wait:6", 20), ("ZADD", p + "wait:6", 1, "a", 2, "b")),
        (("BZPOPMAX", p + "wait:7", 20), ("ZADD", p + "wait:7", 1, "a", 2, "b")),
        (("BZMPOP", 20, 1, p + "wait:8", "MIN"), ("ZADD", p + "wait:8", 1, "a", 2, "b")),
    ):
        to.used.add(wait[0])
        first.send(*wait)
        second(*give)
        if first.reply() is None:
            raise SystemExit(f"{wait} got nothing")
        first(*wait)
    to("BLPOP", p + "wait:nothing", 0.05)
    to("PUBLISH", "channel", "message")
    to("SPUBLISH", "channel", "message")
