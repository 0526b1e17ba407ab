#!/usr/bin/env python3
"""What a request costs as a cluster grows: with keys, value size in bytes, connections and nodes.

    benches/scale/scale.py [--quorate target/dist/quorate] [--rounds 3] [--seconds 1] [--keys 10000000] [--only NAME]
                           [--svg FILE] [--port 28001]

Starts clusters on loopback, on 100 ports from `--port`, and benchmarks a follower with `quorate bench`: random keys,
one thread, 50 connections and 128-byte values, unless the table varies them. Prints the median CPU time of all nodes
per request and the median throughput, relative to one row of each table.
"""

import argparse
import pathlib
import statistics
import subprocess
import sys
from dataclasses import dataclass, field

sys.path += [str(pathlib.Path(__file__).resolve().parents[2] / name) for name in ("benches", "tests")]
from curves import draw
from harness import Cluster
from servers import Figure, Testbed, load

COMMANDS = ("set", "get")
CONNECTIONS = (1, 10, 100, 1_000, 10_000)
SIZES = (16, 128, 1_024, 16_384, 131_072, 1_048_576)
CLUSTERS = (1, 3, 5, 7)
CONNECTIONS_A_SECOND = 3_000
# The row that the others of a table are divided by.
BASELINES = {"connections": 100, "value size in bytes": 128, "nodes": 3, "keys": 10_000}


@dataclass
class Curve:
    """Figures by command and by what grows."""

    name: str
    figures: dict[str, dict[int, list[Figure]]] = field(default_factory=lambda: {command: {} for command in COMMANDS})

    def medians(self, what: str) -> dict[str, dict[int, float]]:
        return {
            command: {at: statistics.median(getattr(figure, what) for figure in found) for at, found in points.items()}
            for command, points in self.figures.items()
        }


@dataclass
class Bench:
    servers: Testbed
    quorate: str
    rounds: int
    seconds: float

    def cluster(self, port: int, nodes: int) -> tuple[Cluster, int]:
        """A cluster, and where clients connect: at a follower, if there is one."""
        cluster = self.servers.cluster(self.quorate, port, name=f"at-{port}", size=nodes)
        leader, *followers = cluster.roles()
        return cluster, (followers[0] if followers else leader).port

    def fill(self, port: int, keys: int, size: int = 128) -> None:
        line = [self.quorate, "bench", f"127.0.0.1:{port}", "--prefill", "-n", "1"]
        subprocess.run([*line, "--keys", str(keys), "--size", str(size)], capture_output=True, check=True)

    def measure(self, curve: Curve, at: int, cluster: Cluster, port: int, *options: str, seconds: float = 0) -> None:
        for command in COMMANDS:
            seconds = max(self.seconds, seconds)
            found = load(self.quorate, port, cluster, seconds, "--mix", command, *options)
            curve.figures[command].setdefault(at, []).append(found)
        print(curve.name, at, file=sys.stderr)


def curves(bench: Bench, port: int, keys_max: int, only: str) -> list[Curve]:
    """Runs all, those that share a cluster in turn."""
    keys, sizes, connections, nodes = map(Curve, ("keys", "value size in bytes", "connections", "nodes"))
    wanted = [curve for curve in (connections, sizes, nodes, keys) if only in curve.name]
    if nodes in wanted:
        clusters = [bench.cluster(port + 30 + 3 * sum(CLUSTERS[:i]), count) for i, count in enumerate(CLUSTERS)]
        for cluster, at in clusters:
            bench.fill(at, 10_000)
        for _ in range(bench.rounds):
            for cluster, at in clusters:
                bench.measure(nodes, len(cluster.nodes), cluster, at, "--keys", "10000")
    cluster, at = bench.cluster(port, 3)
    bench.fill(at, 10_000)
    for _ in range(bench.rounds):
        for count in CONNECTIONS if connections in wanted else ():
            # All of them have to connect, and to be answered more than once.
            seconds = count / CONNECTIONS_A_SECOND
            bench.measure(connections, count, cluster, at, "--keys", "10000", "-c", str(count), seconds=seconds)
        for size in SIZES if sizes in wanted else ():
            # Few keys, so that the largest values fit into memory on all nodes.
            bench.fill(at, 100, size)
            bench.measure(sizes, size, cluster, at, "--keys", "100", "--size", str(size))
    count = 10_000
    while keys in wanted and count <= keys_max:
        bench.fill(at, count)
        for _ in range(bench.rounds):
            bench.measure(keys, count, cluster, at, "--keys", str(count))
        count *= 10
    return wanted


def table(curve: Curve) -> str:
    """CPU time per request and throughput, relative to the curve's baseline."""
    base = BASELINES[curve.name]
    columns = {
        f"{command.upper()} {title}": curve.medians(quantity)[command]
        for command in COMMANDS
        for quantity, title in (("work", "CPU per request"), ("rate", "throughput"))
    }
    rows = [f"| {curve.name} | {' | '.join(columns)} |", "|" + "---:|" * (len(columns) + 1)]
    for at in curve.figures[COMMANDS[0]]:
        ratios = (points[at] / points[base] for points in columns.values())
        cells = (f"{ratio:.3f}" if ratio < 0.1 else f"{ratio:.2f}" for ratio in ratios)
        rows.append(f"| {at:,} | {' | '.join(cells)} |")
    return "\n".join(rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", default="target/dist/quorate")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=1.0)
    parser.add_argument("--keys", type=int, default=10_000_000, help="how many there are at most")
    parser.add_argument("--only", default="")
    parser.add_argument("--port", type=int, default=28001)
    parser.add_argument("--svg", type=pathlib.Path, help="write the chart to this file")
    options = parser.parse_args()
    quorate = str(pathlib.Path(options.quorate).resolve())
    with Testbed() as servers:
        bench = Bench(servers, quorate, options.rounds, options.seconds)
        found = curves(bench, options.port, options.keys, options.only)
    print("\n\n".join(table(curve) for curve in found))
    if options.svg:
        options.svg.write_text(draw({curve.name: curve.medians("work") for curve in found}))


main()
