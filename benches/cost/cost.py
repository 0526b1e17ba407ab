#!/usr/bin/env python3
"""Where the processor time of three nodes goes: by thread, by batch, and while nobody asks.

    benches/cost/cost.py [--quorate target/dist/quorate] [--rounds 5] [--seconds 1] [--port 29001]

Starts three nodes on loopback, on ten ports from `--port` on, and loads a follower with `quorate bench`: 100,000 keys,
values of 128 bytes, reads by lease. Prints medians of what Linux counts for each thread. Needs redis-server.
"""

import argparse
import collections
import json
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from servers import NODES, THREADS, Cluster, Servers, table

# Command, connections, pipeline.
WORK = {
    "SET, 1": ("set", 1, 1),
    "SET, 50": ("set", 50, 1),
    "SET, 200": ("set", 200, 1),
    "SET, 50, pipeline 16": ("set", 50, 16),
    "GET, 200": ("get", 200, 1),
}
PARTS = ("connections", "consensus, asked node", "consensus, leader", "consensus, third node", "log", "other")
# An idle leader makes one entry in this time.
IDLE_SECONDS = 60
# By then nodes have made the files of their logs, and noted in their ledgers how far they are.
START_SECONDS = 12


def count(cluster: Cluster, roles: dict[int, str]) -> collections.Counter[str]:
    """Nanoseconds of each part so far, and further counts of all nodes together."""
    counts: collections.Counter[str] = collections.Counter()
    for node, role in roles.items():
        process = pathlib.Path(f"/proc/{cluster.pid(node)}")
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
    with urllib.request.urlopen(f"http://127.0.0.1:{cluster.at(1) + 1}/v1/cluster", timeout=3) as answer:
        return max(node["report"]["applied"] for node in json.load(answer)["nodes"].values())


def column(used: collections.Counter[str], requests: float, batches: int | None) -> dict[str, float]:
    figures = {f"µs: {part}": used[part] / requests / 1e3 for part in (*PARTS, "all")}
    figures["% of it in the kernel"] = 100 * used["kernel"] / used["ticks"]
    if batches:
        figures["requests in a batch"] = requests / batches
        figures["switches to a thread for a batch"] = used["turns"] / batches
    return figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", default="target/dist/quorate")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=1.0)
    parser.add_argument("--port", type=int, default=29001)
    options = parser.parse_args()
    # By row and by work.
    found: dict[str, dict[str, list[float]]] = {}
    with tempfile.TemporaryDirectory(prefix="quorate-cost-") as folder, Servers(pathlib.Path(folder)) as servers:
        cluster = Cluster(servers, options.quorate, options.port, "--read-mode", "lease")
        leader = cluster.leader()
        asked, third = (node for node in NODES if node != leader)
        roles, port = {asked: "asked node", leader: "leader", third: "third node"}, cluster.at(asked)
        redis = servers.start("redis", ["redis-server", "--port", str(options.port + 9), "--save", "", "--dir", folder])
        time.sleep(START_SECONDS)
        before, redis_before = count(cluster, roles), nanos(redis.pid)
        time.sleep(IDLE_SECONDS)
        idle, redis_idle = count(cluster, roles) - before, nanos(redis.pid) - redis_before
        fill = [options.quorate, "bench", f"127.0.0.1:{port}", "--prefill", "-n", "1"]
        subprocess.run(fill, capture_output=True, check=True)
        for _ in range(options.rounds):
            for work, (command, connections, pipeline) in WORK.items():
                first, before = entries(cluster), count(cluster, roles)
                load = ["--mix", command, "-c", str(connections), "-p", str(pipeline)]
                rate = servers.load(options.quorate, port, cluster.names(), options.seconds, *load).rate
                used = count(cluster, roles) - before
                batches = entries(cluster) - first if command == "set" else None
                for row, figure in column(used, rate * options.seconds, batches).items():
                    found.setdefault(row, {}).setdefault(work, []).append(figure)
    rows = [
        [row, *(f"{statistics.median(of[work]):.1f}" if work in of else "–" for work in WORK)]
        for row, of in found.items()
    ]
    print(table(["command, connections", *WORK], rows))
    share, written = (idle[what] / len(NODES) / IDLE_SECONDS for what in ("all", "written"))
    print(f"\nAn idle node takes {share / 1e7:.2f} % of a core, and writes {written * 3600 / 1e6:.1f} MB an hour.")
    print(f"An idle Redis takes {redis_idle / IDLE_SECONDS / 1e7:.2f} %.")


main()
