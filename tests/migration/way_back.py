"""`quorate export --to` copies a cluster into a running server. Values are compared with plain read commands."""

import random
import time

from harness import UNAVAILABLE, Client, until
from round_trip import NODE, REDIS, REDIS_PORT, SECRET, binaries, error_of, major_version, node, quorate, redis

FAR = 4_102_444_800_000
LIBRARY = "#!lua name=lib\nredis.register_function('f', function() return 7 end)"
EXPORT = ["export", "--from", NODE, "--to", REDIS]
DATABASES = (0, 3, 15)


def fill(cluster: Client) -> None:
    """Writes the types that Redis 4.0 has: small and large, with binary names and contents."""
    rng = random.Random(1)
    for db, count in zip(DATABASES, (3, 200, 3000), strict=True):
        items = [b"", b"12", *(rng.randbytes(400) for _ in range(count))]
        scores = ["inf", "-inf", *(repr(rng.uniform(-1e9, 1e9)) for _ in range(count))]
        cluster.pipeline(
            [
                ("SELECT", db),
                ("MSET", b"string\0\r\n\xff", b"".join(items), "", "", "number", -7),
                ("RPUSH", "list", *items),
                ("SADD", "set", *items),
                ("SADD", "numbers", *range(count)),
                ("HSET", "hash", *(part for item in items for part in (item, item[:9]))),
                ("ZADD", "zset", *(part for pair in zip(scores, items, strict=True) for part in pair)),
                ("PFADD", "hll", *items),
                ("PEXPIREAT", "list", FAR),
                ("PEXPIREAT", "number", FAR + 86_400_000),
            ]
        )


def add_streams(cluster: Client) -> None:
    cluster.pipeline([("SELECT", 0), *(("XADD", "stream", f"1-{i}", "f", i, "f", b"\0") for i in range(1, 300))])
    cluster("XGROUP", "CREATE", "stream", "group", 0)
    cluster("XREADGROUP", "GROUP", "group", "alice", "COUNT", 5, "STREAMS", "stream", ">")
    # A pending entry whose message is gone, and a stream without entries.
    cluster.pipeline([("XDEL", "stream", "1-2"), ("XGROUP", "CREATE", "empty", "group", "$", "MKSTREAM")])


def value(client: Client, key: bytes) -> object:
    match client("TYPE", key):
        case b"string":
            return client("GET", key)
        case b"list":
            return client("LRANGE", key, 0, -1)
        case b"set":
            return set(client("SMEMBERS", key))
        case b"hash":
            flat = client("HGETALL", key)
            return dict(zip(flat[::2], flat[1::2], strict=True))
        case b"zset":
            flat = client("ZRANGE", key, 0, -1, "WITHSCORES")
            return flat[::2], [float(score) for score in flat[1::2]]
    pending = client("XPENDING", key, "group", "-", "+", 100) or []
    return client("XRANGE", key, "-", "+"), [(entry, owner, count) for entry, owner, _, count in pending]


def contents(client: Client) -> dict:
    """Every key with its value, and its expiry to the nearest hour."""
    found = {}
    for db in DATABASES:
        client("SELECT", db)
        for key in client("KEYS", "*"):
            ttl = client("TTL", key)
            found[db, key] = value(client, key), ttl > 0 and round((time.time() + ttl) / 3600)
    client("SELECT", 0)
    return found


def to_a_server(cluster: Client, binary: str) -> None:
    cluster.pipeline([("FLUSHALL",), ("FUNCTION", "FLUSH")])
    fill(cluster)
    with redis(binary, "--save", "3600", "1000000") as (server, target):
        major = major_version(target)
        has_field_expiries = not error_of(target, "HTTL", "a", "FIELDS", 1, "a")
        # The state in which an import leaves its source.
        target.pipeline([("SET", "stale", 1), ("CONFIG", "SET", "min-slaves-to-write", 1_000_000)])
        error_of(target, "CLIENT", "PAUSE", 86_400_000, "WRITE")
        assert "--flush" in quorate(*EXPORT, status=3)[1]

        add_streams(cluster)
        cluster("FUNCTION", "LOAD", LIBRARY)
        for db in (0, 15):
            cluster.pipeline([("SELECT", db), ("HPEXPIREAT", "hash", FAR, "FIELDS", 1, "12")])
        lacks = {"streams": major < 5, "function libraries": major < 7, "field TTLs": not has_field_expiries}
        if any(lacks.values()):
            _, said = quorate(*EXPORT, "--flush", status=3)
            assert {what: what in said for what in lacks} == lacks, said
            assert target("KEYS", "*") == [b"stale"]
        for db in (0, 15) if lacks["field TTLs"] else ():
            cluster.pipeline([("SELECT", db), ("HPERSIST", "hash", "FIELDS", 1, "12")])
        if lacks["streams"]:
            cluster.pipeline([("SELECT", 0), ("DEL", "stream", "empty")])
        if lacks["function libraries"]:
            cluster("FUNCTION", "FLUSH")

        expected = contents(cluster)
        done, said = quorate(*EXPORT, "--flush")
        assert done["keys"] == done["compared"]["same"] == len(expected) and "fence" in said, done
        # The export has saved the data.
        server.stop(9)
        server.start()
        until("the restart", lambda: Client(REDIS_PORT)("DBSIZE"), retry=UNAVAILABLE)
        target = Client(REDIS_PORT)
        assert contents(target) == expected
        assert major < 7 or target("FCALL", "f", 0) == 7
        for db in (0, 15) if has_field_expiries else ():
            expiries = target.pipeline([("SELECT", db), ("HPEXPIRETIME", "hash", "FIELDS", 2, "12", "")])[1]
            assert expiries == [FAR, -1], expiries


def unsuitable_targets(cluster: Client) -> None:
    cluster.pipeline([("FLUSHALL",), ("FUNCTION", "FLUSH")])
    fill(cluster)
    keys = cluster("DBSIZE")
    assert "Quorate node" in quorate(*EXPORT[:-1], f"redis://:cluster{SECRET}@{NODE}", "--flush", status=3)[1]
    assert cluster("DBSIZE") == keys
    with redis("redis-server", "--databases", 4, "--maxmemory", "2mb", "--proto-max-bulk-len", "1mb") as (_, target):
        _, said = quorate(*EXPORT, status=3)
        assert all(what in said for what in ("databases 16", "maxmemory", "proto-max-bulk-len")), said
        assert target("DBSIZE") == 0
        target("REPLICAOF", *NODE.split(":"))
        assert "REPLICAOF NO ONE" in quorate(*EXPORT, "--flush", status=3)[1]
    with redis("redis-server") as (server, target):
        target("CONFIG", "SET", "requirepass", "old" + SECRET)
        assert "NOAUTH" in quorate(*EXPORT, status=3)[1]
        (file := server.directory / "password").write_text("old" + SECRET)
        assert "only in memory" in quorate(*EXPORT, "--target-password-file", file)[1]


if __name__ == "__main__":
    with node() as (_, cluster):
        for name, binary in binaries():
            to_a_server(cluster, binary)
            print(f"{name}: the export matches", flush=True)
        unsuitable_targets(cluster)
        print("unsuitable targets are rejected")
