#!/usr/bin/env python3
"""Where the processor time of three nodes goes: by thread, by batch, and while nobody asks.

    benches/cost/cost.py [--quorate target/dist/quorate] [--rounds 5] [--seconds 1] [--port 29001]
                         [--environment local] [--acknowledge disk] [--client follower] [--idle]

Starts three nodes in one of the environments of benches/environments/run.py, on 250 ports from `--port`, and runs
`quorate bench` against one of them: 100,000 keys, 128-byte values, lease reads. Prints medians of Linux's counters for
each thread, in about 30 s. `--idle` also compares idle nodes with redis-server, which takes another 72 s.
"""

import argparse
import collections
import pathlib
import statistics
import sys
import time

sys.path += [str(pathlib.Path(__file__).resolve().parents[2] / name) for name in ("benches", "tests")]
from conditions import ENVIRONMENTS, Conditions
from harness import Cluster, Node
from servers import THREADS, Testbed, bench, load, table

# Command, connections, pipeline.
WORK = {
    "SET, 1": ("set", 1, 1),
    "SET, 50": ("set", 50, 1),
    "SET, 200": ("set", 200, 1),
    "SET, 50, pipeline 16": ("set", 50, 16),
    "GET, 200": ("get", 200, 1),
}
PARTS = ("connections", "consensus, first follower", "consensus, leader", "consensus, second follower", "log", "other")
# An idle leader makes one entry in this time.
IDLE_SECONDS = 60
# By then nodes have made the files of their logs, and noted in their ledgers how far they are.
START_SECONDS = 12


def count(roles: dict[Node, str]) -> collections.Counter[str]:
    """Nanoseconds of each part so far, and further counts of all nodes together."""
    counts: collections.Counter[str] = collections.Counter()
    for node, role in roles.items():
        process = pathlib.Path(f"/proc/{node.pid}")
        user, kernel = map(int, (process / "stat").read_text().rpartition(")")[2].split()[11:13])
        written = int((process / "io").read_text().split("\nwrite_bytes:")[1].split()[0])
        counts.update(ticks=user + kernel, kernel=kernel, written=written)
        for thread in (process / "task").iterdir():
            try:
                kind = THREADS.get((thread / "comm").read_text().strip(), "other")
                spent, _, turns = map(int, (thread / "schedstat").read_text().split())
            except OSError:
                # It has just ended.
                continue
            counts.update({f"{kind}, {role}" if kind == "consensus" else kind: spent, "all": spent, "turns": turns})
    return counts


def nanos(process: int) -> int:
    """The processor time of a process' main thread so far."""
    return int(pathlib.Path(f"/proc/{process}/schedstat").read_text().split()[0])


def entries(cluster: Cluster) -> int:
    return max(node["report"]["applied"] for node in cluster[1].api("/v1/cluster", timeout=3)["nodes"].values())


def column(used: collections.Counter[str], requests: float, batches: int | None) -> dict[str, float]:
    figures = {f"µs: {part}": used[part] / requests / 1e3 for part in (*PARTS, "all")}
    figures["% of it in the kernel"] = 100 * used["kernel"] / used["ticks"]
    if batches:
        figures["requests per batch"] = requests / batches
        figures["context switches per batch"] = used["turns"] / batches
    return figures


def idle_cost(servers: Testbed, roles: dict[Node, str], redis_port: int) -> str:
    redis = servers.redis(redis_port)
    time.sleep(START_SECONDS)
    before, redis_before = count(roles), nanos(redis.pid)
    time.sleep(IDLE_SECONDS)
    idle, redis_idle = count(roles) - before, nanos(redis.pid) - redis_before
    share, written = (idle[what] / len(roles) / IDLE_SECONDS for what in ("all", "written"))
    return (
        f"An idle node takes {share / 1e7:.2f} % of a core, and writes {written * 3600 / 1e6:.1f} MB an hour.\n"
        f"An idle Redis takes {redis_idle / IDLE_SECONDS / 1e7:.2f} %."
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", default="target/dist/quorate")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=1.0)
    parser.add_argument("--port", type=int, default=29001)
    parser.add_argument("--environment", choices=ENVIRONMENTS, default="local")
    parser.add_argument("--acknowledge", choices=("disk", "memory"), default="disk")
    parser.add_argument("--client", choices=("follower", "leader"), default="follower", help="the node to connect to")
    parser.add_argument("--idle", action="store_true")
    options = parser.parse_args()
    # By row and by work.
    found: dict[str, dict[str, list[float]]] = {}
    with Testbed() as servers:
        conditions = Conditions(servers, ENVIRONMENTS[options.environment], options.port)
        cluster = conditions.cluster(options.quorate, options.port, "--read-mode", "lease", level=options.acknowledge)
        leader, follower, third = cluster.roles()
        roles = {follower: "first follower", leader: "leader", third: "second follower"}
        port = (leader if options.client == "leader" else follower).port
        idle = idle_cost(servers, roles, options.port + 9) if options.idle else None
        bench(options.quorate, port, "--prefill", "-n", "1")
        for _ in range(options.rounds):
            for work, (command, connections, pipeline) in WORK.items():
                flags = ["--mix", command, "-c", str(connections), "-p", str(pipeline)]
                # At level `memory`, the first writes after a pause are committed from disk.
                bench(options.quorate, port, "-d", "100ms", *flags)
                first, before = entries(cluster), count(roles)
                result = load(options.quorate, port, cluster, options.seconds, *flags)
                used = count(roles) - before
                batches = entries(cluster) - first if command == "set" else None
                figures = column(used, result.rate * options.seconds, batches)
                for row, figure in {"ops/s": result.rate, "p50 latency, µs": result.delay, **figures}.items():
                    found.setdefault(row, {}).setdefault(work, []).append(figure)
    rows = [
        [row, *(f"{statistics.median(of[work]):.1f}" if work in of else "–" for work in WORK)]
        for row, of in found.items()
    ]
    print(table(["command, connections", *WORK], rows))
    if idle:
        print(f"\n{idle}")


main()
