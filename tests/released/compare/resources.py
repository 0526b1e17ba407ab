"""The peak memory and threads of a node while many connections send the commands of one family.

Each family gets a new node. Only the growth counts, because a debug build and a release build differ at rest.
"""

import contextlib
import json
import os
import pathlib
import re
from collections.abc import Iterator
from typing import Any

from checks import Probe, Results, Scenario
from clients import Caller
from commands import split
from harness import Node, Servers
from nodes import separate_nodes

CONNECTIONS, REPLIES_PER_SAMPLE = 200, 20
# A start mostly waits, but idle debug builds use CPU.
NODES_AT_ONCE = 4
# A binary may grow by twice as much as the release, plus these margins. On a busy machine, a node fills the pool of
# `crates/connection/src/runtime.rs`, which has up to 20 threads and 2 for each core, and adds a few to its other pools.
MARGINS = {"memory in MiB": 24, "threads": 24 + 2 * len(os.sched_getaffinity(0))}
DOCUMENT = json.dumps([{"id": number, "tags": [f"tag {number}"]} for number in range(1000)])
COUNT = "return #cjson.decode(redis.call('GET', KEYS[1]))"
LIBRARY = f"""#!lua name=documents
redis.register_function{{function_name = 'count', callback = function(KEYS) {COUNT} end, flags = {{'no-writes'}}}}
"""
# `@` is the number of the connection.
FAMILIES = {
    "strings": ["SET s@ text", "APPEND s@ more", "INCR counter", "GET document", "LCS s0 s@"],
    "bitmaps": ["SETBIT bits @ 1", "BITCOUNT document", "BITOP NOT inverse bits"],
    "hashes": ["HSET hash f@ @", "HINCRBY hash f@ 1", "HGETALL hash"],
    "lists": ["RPUSH list @", "LRANGE list 0 -1", "SORT list", "LPOP list"],
    "sets": ["SADD set m@", "SINTER set set", "SUNIONSTORE union set", "SPOP set"],
    "sorted sets": ["ZADD sorted @ m@", "ZRANGE sorted 0 -1", "ZUNIONSTORE union 1 sorted", "ZPOPMIN sorted"],
    "streams": ["XADD log * n @", "XGROUP CREATE log g@ 0", "XREADGROUP GROUP g@ c COUNT 9 STREAMS log >", "XLEN log"],
    "geo": ["GEOADD places 13.@ 52 p@", "GEOSEARCH places FROMMEMBER p@ BYRADIUS 20 km ASC"],
    "HyperLogLog": ["PFADD h@ a b @", "PFCOUNT h0 h@", "PFMERGE merged h@"],
    "keys": ["SET k@ text", "EXPIRE k@ 3600", "KEYS *", "SCAN 0", "DUMP k@", "UNLINK k@"],
    "blocking commands": ["BLPOP list 0.2", "BZPOPMIN sorted 0.2", "XREAD BLOCK 200 STREAMS log $", "WAIT 1 200"],
    "transactions": ["WATCH t@", "MULTI", "INCR t@", "GET document", "EXEC"],
    "Pub/Sub": ["PUBLISH news text", "PUBSUB CHANNELS", "SUBSCRIBE news", "PSUBSCRIBE n*"],
    "connection and server": ["ACL SETUSER u@ on >secret allcommands", "AUTH u@ secret", "CLIENT LIST", "INFO"],
    "scripts": ["EVAL \"return redis.call('INCR', KEYS[1])\" 1 counter", "EVAL 'return @' 0"],
    "read-only scripts": [f'EVAL_RO "{COUNT}" 1 document'],
    "read-only functions": ["FCALL_RO count 1 document"],
}


def observe(binary: pathlib.Path) -> Results:
    for first in range(0, len(FAMILIES), NODES_AT_ONCE):
        with Servers() as servers:
            families = list(FAMILIES)[first : first + NODES_AT_ONCE]
            for family, node in separate_nodes(servers, binary, families, "--hold-max=60s").items():
                yield f"{CONNECTIONS} connections: {family}", measure(node, FAMILIES[family])


def measure(node: Node, lines: list[str]) -> dict[str, Any]:
    with contextlib.ExitStack() as stack:
        first = stack.enter_context(Caller(node.port))
        first.pipeline([["SET", "document", DOCUMENT], ["FUNCTION", "LOAD", LIBRARY]])
        samples, told = [usage(node)], set()
        callers = [stack.enter_context(Caller(node.port)) for _ in range(CONNECTIONS)]
        for line in lines:
            # The pause makes all requests arrive at once, however fast the binary is.
            node.pause()
            for number, caller in enumerate(callers):
                caller.post(split(line.replace("@", str(number))))
            node.resume()
            for number, caller in enumerate(callers, 1):
                told.add(caller.told())
                if number % REPLIES_PER_SAMPLE == 0:
                    samples.append(usage(node))
    growth = {name: max(sample[name] for sample in samples) - samples[0][name] for name in MARGINS}
    return growth | {"told": ", ".join(sorted(told))}


def usage(node: Node) -> dict[str, int]:
    """The kernel keeps the peak of memory, and an idle thread stays for seconds. The binary's pages do not count."""
    node.check()
    status = pathlib.Path(f"/proc/{node.pid}/status").read_text()
    fields = {name: int(number) for name, number in re.findall(r"(\w+):\s+(\d+)", status)}
    return {"memory in MiB": (fields["VmHWM"] - fields["RssFile"]) // 1024, "threads": fields["Threads"]}


def pair(old: dict[str, Any], new: dict[str, Any]) -> Iterator[Probe]:
    """Using less is no difference. A result has no number, so that repeated runs can agree."""
    for name, before in old.items():
        yield f"{name}/told", before["told"], new[name]["told"]
        for resource, margin in MARGINS.items():
            is_more = new[name][resource] > 2 * before[resource] + margin
            if is_more:
                print(f"  {name}/{resource}: +{new[name][resource]}, and +{before[resource]} on the release")
            yield f"{name}/{resource}", "as the release", "far more" if is_more else "as the release"


CHECK = Scenario("resources", observe, pair=pair)
