#!/usr/bin/env python3
"""The path of one write through three nodes, with the time of each step, beside what disk and wire take alone.

    benches/cost/lone_write.py [--quorate target/dist/quorate] [--port 29101]

Starts three nodes on loopback, on nine ports from `--port` on. One client of a follower sends one SET after the other,
while `perf` records the system calls of the nodes. Prints medians, and what a write takes of messages, system calls and
allocations. Needs root and perf.
"""

import argparse
import collections
import concurrent.futures
import itertools
import json
import mmap
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from servers import NODES, THREADS, Cluster, Servers, table

ASKED, LEADER, FOLLOWERS = {"asked"}, {"leader"}, {"asked", "third"}
# Nodes, thread, the system call that ends the step, and what happens in it.
STEPS = (
    (ASKED, "connections", "exit_recvfrom", "reads the request"),
    (ASKED, "connections", "enter_writev", "makes a batch"),
    (LEADER, "consensus", "exit_recvfrom", "wakes, and reads the batch"),
    (LEADER, "consensus", "enter_writev", "stamps it, gives it to its log, makes a message"),
    (FOLLOWERS, "consensus", "exit_recvfrom", "wakes, and reads the entry"),
    (FOLLOWERS, "log", "enter_pwrite64", "gets it from openraft, and wakes"),
    (FOLLOWERS, "log", "exit_pwrite64", "writes it to the device"),
    (FOLLOWERS, "log", "enter_writev", "makes the answer"),
    (LEADER, "consensus", "exit_recvfrom", "wakes, and reads the answer"),
    (LEADER, "consensus", "enter_writev", "commits, and makes a message"),
    (ASKED, "consensus", "exit_recvfrom", "wakes, and reads the commit index"),
    (ASKED, "consensus", "enter_write", "applies"),
    (ASKED, "connections", "enter_sendto", "wakes, and has the reply"),
)
BLOCK, SYNCS, ROUNDS = 4096, 500, 5
# The writes that are counted, and the events that count something of them.
COUNTED_WRITES = 5000
COUNTED = {
    "messages to other nodes": "syscalls:sys_enter_writev",
    "system calls": "raw_syscalls:sys_enter",
    "switches of threads": "context-switches",
}

# Microseconds, node, thread, system call.
Event = tuple[float, str, str, str]


def sync(path: pathlib.Path) -> float:
    """Microseconds of a durable write, made as the log makes it."""
    path.write_bytes(bytes(BLOCK * SYNCS))
    file = os.open(path, os.O_WRONLY | os.O_DIRECT | os.O_DSYNC)
    os.fsync(file)
    times = []
    with mmap.mmap(-1, BLOCK) as block:
        for number in range(SYNCS):
            began = time.perf_counter()
            os.pwrite(file, block, number * BLOCK)
            times.append(time.perf_counter() - began)
    os.close(file)
    return statistics.median(times) * 1e6


def record(file: pathlib.Path, roles: dict[int, str], load: list[str]) -> list[Event]:
    """What the processes do while `load` runs."""
    calls = ",".join({f"syscalls:sys_{call}" for _, _, call, _ in STEPS})
    line = ["perf", "record", "-q", "-o", str(file), "-e", calls, "-p", ",".join(map(str, roles)), "--", *load]
    subprocess.run(line, stdout=subprocess.DEVNULL, check=True)
    said = subprocess.check_output(["perf", "script", "-i", str(file), "-F", "comm,pid,time,event"], text=True)
    events = []
    for name, pid, at, call in (
        row.replace(":", " ").replace("syscalls sys_", "").split() for row in said.splitlines()
    ):
        events.append((float(at) * 1e6, roles[int(pid)], THREADS.get(name, "other"), call))
    return events


def paths(events: list[Event]) -> list[list[float]]:
    """When each step ended, for the writes that took all of them."""
    found: list[list[float]] = []
    for at, node, thread, call in events:
        fits = [node in step[0] and (thread, call) == step[1:3] for step in STEPS]
        if fits[0]:
            found.append([at])
        elif found and len(found[-1]) < len(STEPS) and fits[len(found[-1])]:
            found[-1].append(at)
    return [path for path in found if len(path) == len(STEPS)]


def roles_of(cluster: Cluster) -> dict[str, int]:
    """The nodes, once they serve."""
    leader = cluster.leader()
    asked, third = (node for node in NODES if node != leader)
    return {"asked": asked, "leader": leader, "third": third}


def writes(program: str, port: int, count: int) -> list[str]:
    return [program, "bench", f"127.0.0.1:{port}", "--mix", "set", "-c", "1", "-n", str(count)]


def counts(program: str, port: int, folder: pathlib.Path) -> str:
    """What each node does for one write, in a cluster that does nothing else. Its allocator tells its part at the end."""
    os.environ["_RJEM_MALLOC_CONF"] = "stats_print:true,stats_print_opts:Jgdablxe"
    with Servers(folder) as servers:
        cluster = Cluster(servers, program, port)
        nodes = roles_of(cluster)
        line = writes(program, cluster.at(nodes["asked"]), COUNTED_WRITES)
        for role, node in nodes.items():
            events = ["-e", ",".join(COUNTED.values()), "-p", str(cluster.pid(node))]
            line = ["perf", "stat", "-x,", "-o", str(folder / role), *events, "--", *line]
        subprocess.run(line, capture_output=True, check=True)
    columns = []
    for role, node in nodes.items():
        rows = [row.split(",") for row in (folder / role).read_text().splitlines()[2:]]
        log = (folder / f"{cluster.name}-{node}.log").read_text()
        told, _ = json.JSONDecoder().raw_decode(log, log.index('{"jemalloc"'))
        sizes = told["jemalloc"]["stats.arenas"]["merged"]
        totals = [*(int(row[0]) for row in rows), sizes["small"]["nrequests"] + sizes["large"]["nrequests"]]
        columns.append([f"{total / COUNTED_WRITES:.1f}" for total in totals])
    return table(
        ["for one write", *nodes], [list(row) for row in zip([*COUNTED, "allocations"], *columns, strict=True)]
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", default="target/dist/quorate")
    parser.add_argument("--port", type=int, default=29101)
    options = parser.parse_args()
    alone: dict[str, list[float]] = collections.defaultdict(list)
    with tempfile.TemporaryDirectory(prefix="quorate-path-") as folder, Servers(pathlib.Path(folder)) as servers:
        cluster = Cluster(servers, options.quorate, options.port)
        nodes = roles_of(cluster)
        leader, asked = nodes["leader"], nodes["asked"]
        files = [servers.folder / f"synced-{node}" for node in NODES]
        for _ in range(ROUNDS):
            alone["a sync"].append(sync(files[0]))
            with concurrent.futures.ThreadPoolExecutor(len(files)) as threads:
                alone["a sync, three at once"].extend(threads.map(sync, files))
            for name, node, *load in (
                ("a round trip (PING)", asked, "--command", "PING"),
                ("SET on the leader", leader, "--mix", "set"),
                ("SET on a follower", asked, "--mix", "set"),
            ):
                figure = servers.load(options.quorate, cluster.at(node), cluster.names(), 0.5, "-c", "1", *load)
                alone[name].append(figure.delay)
        roles = {cluster.pid(node): role for role, node in nodes.items()}
        found = paths(record(servers.folder / "perf.data", roles, writes(options.quorate, cluster.at(asked), 2000)))
    if not found:
        sys.exit("no write took the path that STEPS describes")
    took = zip(*([end - start for start, end in itertools.pairwise(path)] for path in found), strict=True)
    rows = [
        ["a follower" if nodes == FOLLOWERS else min(nodes), thread, what, f"{statistics.median(times):.0f}"]
        for (nodes, thread, _, what), times in zip(STEPS[1:], took, strict=True)
    ]
    print(table(["node", "thread", "step", "µs"], rows))
    print(f"\n{len(found)} writes. Without perf:")
    for name, times in alone.items():
        print(f"{statistics.median(times):5.0f} µs  {name}")
    with tempfile.TemporaryDirectory(prefix="quorate-counts-") as folder:
        print(f"\n{counts(options.quorate, options.port, pathlib.Path(folder))}")


main()
