"""The frequency of random results, on a follower in each read mode.

Each draw has one chance in eight. A count is compared with that expectation, not with the other binary's count.
"""

import contextlib
import itertools
import pathlib
from collections.abc import Callable, Iterator
from typing import Any

from checks import Results, Scenario
from harness import Client, Cluster, ErrorReply, Servers
from nodes import FLAGS, start_redis, wait_for_feature_level

CHOICES = 8
# A node stops predicting the results of a connection that often writes. A bias in the predictions therefore fades in a
# long series of calls, so each series is short and has new connections.
SERIES, CONNECTIONS, ROUNDS = 5, 32, 5
EXPECTED = SERIES * CONNECTIONS * ROUNDS // CHOICES
# 4.8 standard deviations: a correct server exceeds it in about one of 400,000 counts.
TOLERANCE = 45
READ_MODES = ("index", "lease", "local")
# The default mode runs all draws. To save time, the others run one for each source of chance.
IN_ALL_MODES = {"math.random in a script", "SRANDMEMBER in a script", "PTTL in a script", "SRANDMEMBER"}
# Database 1 has only the keys 1 to 8, for RANDOMKEY.
DATA = """
for i = 1, 8 do
  redis.call('SADD', 'set', 'm' .. i) redis.call('HSET', 'hash', 'm' .. i, i) redis.call('ZADD', 'sorted', i, 'm' .. i)
end
redis.call('SET', 'lease', 1, 'EX', 86400)
redis.call('SELECT', 1)
for i = 1, 8 do redis.call('SET', 'm' .. i, 0) end
"""
# Calls in the same millisecond must be independent, so a time is hashed with the number of the call.
PRELUDE = "local function by(time) return tonumber(redis.sha1hex(time .. ':' .. ARGV[1]):sub(1, 2), 16) % 8 == 0 end"
# The conditions under which a script writes.
CONDITIONS = {
    "math.random": "math.random() < 1 / 8",
    "SRANDMEMBER": "redis.call('SRANDMEMBER', 'set') == 'm1'",
    "HRANDFIELD": "redis.call('HRANDFIELD', 'hash') == 'm1'",
    "ZRANDMEMBER": "redis.call('ZRANDMEMBER', 'sorted') == 'm1'",
    "RANDOMKEY": "redis.call('SELECT', 1) and redis.call('RANDOMKEY') == 'm1' and redis.call('SELECT', 0)",
    "TIME": "by(table.concat(redis.call('TIME'), '.'))",
    "PTTL": "by(redis.call('PTTL', 'lease'))",
}
LIBRARY = """#!lua name=sampling
redis.register_function('sample', function(keys) return math.random(8) == 1 and redis.call('INCR', keys[1]) end)
"""
# Reads, and the reply that counts.
READS: dict[str, tuple[list[object], object]] = {
    "SRANDMEMBER": (["SRANDMEMBER", "set"], b"m1"),
    "HRANDFIELD": (["HRANDFIELD", "hash"], b"m1"),
    "ZRANDMEMBER": (["ZRANDMEMBER", "sorted"], b"m1"),
    "math.random in EVAL_RO": (["EVAL_RO", "return math.random(8)", 0], 1),
}


def observe(binary: pathlib.Path) -> Results:
    with Servers() as servers:
        cluster = Cluster(servers, binary, *FLAGS, "--segment-bytes=8mb")
        wait_for_feature_level(cluster)
        yield from measure(cluster.roles()[1].port, has_read_modes=True)


def on_redis() -> Results:
    with Servers() as servers:
        yield from measure(start_redis(servers).port, has_read_modes=False)


def measure(port: int, has_read_modes: bool) -> Iterator[tuple[str, Any]]:
    with Client(port) as client:
        client("EVAL", DATA, 0)
        client("FUNCTION", "LOAD", LIBRARY)
        writers: dict[str, list[object]] = {"math.random in a function": ["FCALL", "sample"]}
        for name, condition in CONDITIONS.items():
            script = f"{PRELUDE} if {condition} then return redis.call('INCR', KEYS[1]) end"
            writers[f"{name} in a script"] = ["EVALSHA", client("SCRIPT", "LOAD", script)]
        for mode in READ_MODES:
            setup = [["CLIENT", "READMODE", mode]] if has_read_modes else []
            client.pipeline(setup)
            for name, command in draws(writers, mode):
                client("DEL", "writes")
                reported = count(port, setup, [*command, 1, "writes"], bool, is_numbered=True)
                writes = int(client("GET", "writes") or 0)
                result = {"writes": frequency(writes), "replies": "match" if reported == writes else "differ"}
                yield f"frequency, {mode}: {name}", result
            for name, (command, hit) in draws(READS, mode):
                yield f"frequency, {mode}: {name}", frequency(count(port, setup, command, lambda r, hit=hit: r == hit))


def draws(by_name: dict[str, Any], mode: str) -> list[tuple[str, Any]]:
    return [(name, draw) for name, draw in by_name.items() if mode == READ_MODES[0] or name in IN_ALL_MODES]


def count(
    port: int, setup: list[list[str]], command: list[object], is_hit: Callable[[Any], bool], is_numbered: bool = False
) -> int:
    """Each connection has one call in flight: a pipeline would take another path through the node."""
    numbers, hits = itertools.count(), 0
    for _ in range(SERIES):
        with contextlib.ExitStack() as stack:
            clients = [stack.enter_context(Client(port)) for _ in range(CONNECTIONS)]
            for client in clients:
                client.pipeline(setup)
            for _ in range(ROUNDS):
                for client in clients:
                    client.send(*command, *([next(numbers)] if is_numbered else []))
                for client in clients:
                    if isinstance(reply := client.reply(), ErrorReply):
                        raise reply
                    hits += is_hit(reply)
    return hits


def frequency(hits: int) -> str:
    if abs(hits - EXPECTED) <= TOLERANCE:
        return "as expected"
    return "too seldom" if hits < EXPECTED else "too often"


CHECK = Scenario("frequencies", observe, on_redis)
