#!/usr/bin/env python3
"""The path of one write through three nodes, with the time of each step, beside what disk and wire take alone.

    benches/cost/lone_write.py [--quorate target/dist/quorate] [--port 29101] [--environment local] [--acknowledge disk]

Starts three nodes in one of the environments of benches/environments/run.py, on 250 ports from `--port`. One client of
a follower sends SET commands in sequence, while `perf` records the nodes' system calls. Prints medians, and the
messages, system calls and allocations per write. Needs root and perf.
"""

import argparse
import collections
import concurrent.futures
import itertools
import json
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile

sys.path += [str(pathlib.Path(__file__).resolve().parents[2] / name) for name in ("benches", "tests")]
from conditions import ENVIRONMENTS, Conditions, durable_write_us
from harness import Node
from servers import THREADS, Testbed, load, table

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
# At level `memory`, a receipt replaces the steps of the follower's log thread. The commit waits for both receipts.
MEMORY_STEPS = (*STEPS[:5], (FOLLOWERS, "consensus", "enter_writev", "makes the receipt"), *STEPS[8:])
SYNCS, ROUNDS = 500, 5
# The writes that are counted, and the events that count something of them.
COUNTED_WRITES = 5000
COUNTED = {
    "messages to other nodes": "syscalls:sys_enter_writev",
    "system calls": "raw_syscalls:sys_enter",
    "switches of threads": "context-switches",
}

# Microseconds, node, thread, system call.
Event = tuple[float, str, str, str]
Step = tuple[set[str], str, str, str]


def record(file: pathlib.Path, roles: dict[int, str], command: list[str]) -> list[Event]:
    """What the processes do while `command` runs."""
    calls = ",".join({f"syscalls:sys_{call}" for _, _, call, _ in STEPS})
    line = ["perf", "record", "-q", "-o", str(file), "-e", calls, "-p", ",".join(map(str, roles)), "--", *command]
    subprocess.run(line, stdout=subprocess.DEVNULL, check=True)
    said = subprocess.check_output(["perf", "script", "-i", str(file), "-F", "comm,pid,time,event"], text=True)
    events = []
    for name, pid, at, call in (
        row.replace(":", " ").replace("syscalls sys_", "").split() for row in said.splitlines()
    ):
        events.append((float(at) * 1e6, roles[int(pid)], THREADS.get(name, "other"), call))
    return events


def paths(events: list[Event], steps: tuple[Step, ...]) -> list[list[float]]:
    """When each step ended, for the writes that took all of them."""
    found: list[list[float]] = []
    for at, node, thread, call in events:
        fits = [node in step[0] and (thread, call) == step[1:3] for step in steps]
        if fits[0]:
            found.append([at])
        elif found and len(found[-1]) < len(steps) and fits[len(found[-1])]:
            found[-1].append(at)
    return [path for path in found if len(path) == len(steps)]


def writes(program: str, port: int, count: int) -> list[str]:
    return [program, "bench", f"127.0.0.1:{port}", "--mix", "set", "-c", "1", "-n", str(count)]


def start(servers: Testbed, options: argparse.Namespace) -> dict[str, Node]:
    """Starts a cluster, and returns its nodes by role."""
    conditions = Conditions(servers, ENVIRONMENTS[options.environment], options.port)
    leader, asked, third = conditions.cluster(options.quorate, options.port, level=options.acknowledge).roles()
    return {"asked": asked, "leader": leader, "third": third}


def counts(options: argparse.Namespace, folder: pathlib.Path) -> str:
    """What each node does for one write, in a cluster that does nothing else. Its allocator tells its part at the end."""
    os.environ["_RJEM_MALLOC_CONF"] = "stats_print:true,stats_print_opts:Jgdablxe"
    with Testbed(folder) as servers:
        nodes = start(servers, options)
        line = writes(options.quorate, nodes["asked"].port, COUNTED_WRITES)
        for role, node in nodes.items():
            events = ["-e", ",".join(COUNTED.values()), "-p", str(node.pid)]
            line = ["perf", "stat", "-x,", "-o", str(folder / role), *events, "--", *line]
        subprocess.run(line, capture_output=True, check=True)
    columns = []
    for role, node in nodes.items():
        rows = [row.split(",") for row in (folder / role).read_text().splitlines()[2:]]
        log = node.log.read_text()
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
    parser.add_argument("--environment", choices=ENVIRONMENTS, default="local")
    parser.add_argument("--acknowledge", choices=("disk", "memory"), default="disk")
    options = parser.parse_args()
    steps = MEMORY_STEPS if options.acknowledge == "memory" else STEPS
    alone: dict[str, list[float]] = collections.defaultdict(list)
    with Testbed() as servers:
        nodes = start(servers, options)
        leader, asked = nodes["leader"], nodes["asked"]
        files = [servers.directory / f"synced-{role}" for role in nodes]
        for _ in range(ROUNDS):
            alone["a sync, without emulated latency"].append(durable_write_us(files[0], SYNCS))
            with concurrent.futures.ThreadPoolExecutor(len(files)) as threads:
                alone["the same, three at once"].extend(threads.map(durable_write_us, files, [SYNCS] * len(files)))
            for name, node, *flags in (
                ("a round trip (PING)", asked, "--command", "PING"),
                ("SET on the leader", leader, "--mix", "set"),
                ("SET on a follower", asked, "--mix", "set"),
            ):
                figure = load(options.quorate, node.port, nodes.values(), 0.5, "-c", "1", *flags)
                alone[name].append(figure.delay)
        roles = {node.pid: role for role, node in nodes.items()}
        command = writes(options.quorate, asked.port, 2000)
        found = paths(record(servers.directory / "perf.data", roles, command), steps)
    if not found:
        sys.exit("no write took the path that STEPS describes")
    took = zip(*([end - begin for begin, end in itertools.pairwise(path)] for path in found), strict=True)
    rows = [
        ["a follower" if nodes == FOLLOWERS else min(nodes), thread, what, f"{statistics.median(times):.0f}"]
        for (nodes, thread, _, what), times in zip(steps[1:], took, strict=True)
    ]
    print(table(["node", "thread", "step", "µs"], rows))
    print(f"\n{len(found)} writes. Without perf:")
    for name, times in alone.items():
        print(f"{statistics.median(times):5.0f} µs  {name}")
    with tempfile.TemporaryDirectory(prefix="quorate-counts-") as folder:
        print(f"\n{counts(options, pathlib.Path(folder))}")


main()
