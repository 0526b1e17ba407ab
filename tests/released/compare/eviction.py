"""A restart of a cache whose data fills most of its memory ceiling.

It runs on one node, whose report alone sets the ceiling. Three nodes need two wrong reports at the same moment.
"""

import pathlib

from checks import Results, Scenario
from harness import UNAVAILABLE, Client, Cluster, Node, Redis, Servers, call, until
from nodes import FLAGS, preload, start_redis, wait_for_feature_level

MEMORY_MAX = "256mb"
# 117 MiB, which a debug build can hold. The values just fill a size class of the allocator.
SESSIONS, SESSION_BYTES = 1500, 81_000
# Eviction follows writes, a few keys at a time.
LATER_WRITES = 50


def observe(binary: pathlib.Path) -> Results:
    with Servers() as servers:
        preload(servers, pathlib.Path(__file__).with_name("slow_start.c"))
        limit = f"--process-memory-max={MEMORY_MAX}"
        cluster = Cluster(servers, binary, *FLAGS, "--election=500ms", "--segment-bytes=8mb", limit, size=1)
        wait_for_feature_level(cluster)
        return restart(cluster[1])


def on_redis() -> Results:
    with Servers() as servers:
        return restart(start_redis(servers, "--maxmemory", MEMORY_MAX, "--maxmemory-policy", "volatile-lru"))


def restart(server: Node | Redis) -> Results:
    with Client(server.port, timeout=120) as client:
        client("CONFIG", "SET", "maxmemory-policy", "volatile-lru")
        keys = [f"session:{number}" for number in range(SESSIONS)]
        client.pipeline(
            [step for key in keys for step in (["SETRANGE", key, SESSION_BYTES, "x"], ["EXPIRE", key, 86400])]
        )
        client("SAVE")
        before = kept(client)
    server.stop()
    server.start()
    until("a write after the restart", lambda: call(server.port, "INCR", "writes"), retry=UNAVAILABLE)
    with Client(server.port) as client:
        for _ in range(LATER_WRITES):
            client("INCR", "writes")
        return [("restart of a full cache", {"keys before": before, "keys after": kept(client)})]


def kept(client: Client) -> str:
    return "all" if len(client("KEYS", "session:*")) == SESSIONS else "fewer"


CHECK = Scenario("disturbances/restart-of-a-full-cache", observe, on_redis)
