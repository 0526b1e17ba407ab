"""cluster.py ARM64: an x86-64 cluster writes an archive, and then one of its nodes continues with the program ARM64.

The archive has the state digests of each leader. `quorate verify` on the other architecture computes them again.
"""

import json
import pathlib
import signal
import subprocess
import sys
import time
from typing import Any

import data
from harness import QUORATE, UNAVAILABLE, Cluster, Failed, Node, Servers, until

EDGE_VALUES = (pathlib.Path(__file__).parents[2] / "crates/script/tests/behaviour/platforms.lua").read_text()
STORE_EDGE_VALUES = f"return redis.call('RPUSH', KEYS[1], unpack((function() {EDGE_VALUES} end)()))"
# The distance between these is NaN.
PLACE, ANTIPODE = (90, 59.034194429250533), (-89.99999731779099, -59.03419442958112)
FLAGS = ("--election=5s", "--heartbeat=300ms", "--archive-snapshot-interval=8s")
# In seconds.
TIMEOUT = 300
WRITE_INTERVAL = 4


def write_everything(cluster: Cluster, prefix: str) -> None:
    """Sends every command family and Lua's edge values, through all nodes in turn."""
    clients = [node.client(timeout=TIMEOUT) for node in cluster]
    to = data.Writer(clients)
    for user, rules in data.USERS.items():
        to("ACL", "SETUSER", user, *rules)
    data.round(to, prefix)
    to("GEOADD", prefix + "globe", *PLACE, "far", -90, -59, "near")
    search = ("FROMLONLAT", *ANTIPODE, "BYBOX", 50_000, 50_000, "km", "ASC", "COUNT", 1)
    to("GEOSEARCHSTORE", prefix + "nearest", prefix + "globe", *search)
    to("EVAL", STORE_EDGE_VALUES, 1, prefix + "edges")
    for lines in zip(*(client("LRANGE", prefix + "edges", 0, -1) for client in clients), strict=True):
        if len(set(lines)) > 1:
            raise Failed(f"the nodes have stored different results of a script: {lines}")
    for client in clients:
        client.close()


def verify(binary: str | pathlib.Path, archive: pathlib.Path) -> dict[str, Any]:
    done = subprocess.run([binary, "verify", "--json", archive], capture_output=True, text=True, check=False)
    if done.returncode:
        raise Failed(f"{binary} verify exited with status {done.returncode}:\n{done.stdout}{done.stderr}")
    return json.loads(done.stdout)


def increment(node: Node, key: str) -> int:
    with node.client(timeout=TIMEOUT) as client:
        return client("INCR", key)


def wait_for_digest(leader: Node, archive: pathlib.Path) -> int:
    """Waits until the archive has a digest that covers all writes so far, and returns the number of digests."""
    committed = leader.api("/v1/cluster")["committed"]

    def digests() -> int:
        # An idle cluster archives no snapshot and no digest.
        increment(leader, "activity")
        time.sleep(WRITE_INTERVAL)
        report = verify(QUORATE, archive)
        return report["digests_compared"] if report["ranges"][-1]["last"]["index"] >= committed else 0

    # One earlier digest may still be in progress.
    wanted = until("the writes to be archived", digests, TIMEOUT) + 2
    until("new digests in the archive", lambda: digests() >= wanted, TIMEOUT)
    return wanted


def make_leader(cluster: Cluster, node: Node) -> None:
    def leads() -> bool:
        if cluster.leader() is not node:
            node.api("/v1/leader/transfer", "POST", {"to": node.number})
        return cluster.leader() is node

    until(f"{node.name} to lead", leads, TIMEOUT, UNAVAILABLE)


def fail_over(cluster: Cluster, leader: Node, survivor: Node) -> None:
    make_leader(cluster, leader)
    count = increment(leader, "failovers")
    leader.stop(signal.SIGKILL)

    def has_new_leader() -> bool:
        return survivor.api("/v1/node")["leader"] not in (None, leader.number)

    until("a new leader", has_new_leader, TIMEOUT, UNAVAILABLE)
    if (found := increment(survivor, "failovers")) != count + 1:
        raise Failed(f"the counter is {found} after the failover: expected {count + 1}")
    leader.start()
    cluster.wait_until_ready()


def main(arm64: str) -> None:
    with Servers() as servers:
        archive = servers.directory / "archive"
        archive.mkdir()
        cluster = Cluster(servers, QUORATE, *FLAGS, f"--archive={archive}")
        cluster.wait_until_ready()
        write_everything(cluster, "first:")
        digests = wait_for_digest(cluster.leader(), archive)
        report = verify(arm64, archive)
        if report["digests_compared"] < digests or report["unverified_ranges"] or report["gaps"]:
            raise Failed(f"arm64 has verified only a part of the archive: {report}")
        print(f"ok: arm64 verifies {report['entries']} entries and {report['digests_compared']} digests from x86-64")

        native, emulated = cluster[1], cluster[3]
        emulated.stop()
        emulated.command[0] = arm64
        emulated.start()
        fail_over(cluster, native, emulated)
        print("ok: the arm64 node serves after the x86-64 leader is killed")

        # It has not restarted since these writes, so its digests are of a state that it has computed itself.
        write_everything(cluster, "second:")
        make_leader(cluster, emulated)
        wait_for_digest(emulated, archive)
        if cluster.leader() is not emulated:
            raise Failed("the arm64 node has lost the leadership, so the digests may not be its own")
        print("ok: x86-64 verifies the digests of the arm64 leader")

        fail_over(cluster, emulated, native)
        wait_for_digest(cluster.leader(), archive)
        servers.check()
        for node in cluster:
            if "diverge" in node.log.read_text():
                raise Failed(f"{node.name} has reported a divergence")
        print("ok: the x86-64 nodes serve after the arm64 leader is killed, and no node has diverged")


if __name__ == "__main__":
    main(*sys.argv[1:])
