#!/usr/bin/env python3
"""What monitoring costs clients: stalls during the search for the largest keys, and throughput with an open console.

    benches/console/console.py [--quorate target/release/quorate] [--baseline BINARY] [--only stalls|throughput]
                               [--keys 10000000] [--rounds N] [--seconds S] [--port 28201]

Stalls: four clients send 1,000 SET and GET requests per second to one node. The search restarts whenever it ends.
Rounds without a search alternate with them, and show the stalls that the machine causes by itself. Ten million keys
need about 2.5 GB of memory.
Throughput: 50 clients send requests at full speed to three nodes, with and without the requests of an open overview
page and a scrape of the metrics. `--baseline` adds a cluster of another binary, such as one without histograms.

Data directories are on tmpfs, because the variation of fsync latency would hide both effects.
"""

import argparse
import contextlib
import pathlib
import statistics
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

sys.path += [str(pathlib.Path(__file__).resolve().parents[2] / name) for name in ("benches", "tests")]
from awake import cpus_awake
from harness import UNAVAILABLE, Node, call, until
from servers import START_TIMEOUT, Testbed, bench, cpu_seconds, table

POLLED_PATHS = ("doctor", "cluster", "stats", "slow")
POLL_INTERVAL = 2.0
PROGRESS_INTERVAL = 0.25
THROUGHPUT_KEYS = 100_000
REFRESHES = 500


@dataclass
class Target:
    """The node that serves both the clients and the console."""

    quorate: str
    node: Node
    keys: int

    def api(self, path: str, method: str = "GET") -> Any:
        return self.node.api(f"/v1/{path}", method, timeout=60)

    def poll(self) -> None:
        """Sends the requests of one refresh of the console, and of one scrape."""
        for path in POLLED_PATHS:
            self.api(path)
        self.node.api("/metrics", timeout=60)

    def bench(self, *options: str) -> Any:
        return bench(self.quorate, self.node.port, "--keys", str(self.keys), "--size", "16", *options)

    def load(self, seconds: float, *options: str) -> Any:
        return self.bench("--mix", "set=1,get=1", "-d", f"{round(seconds * 1000)}ms", *options)

    def wait_until_idle(self) -> None:
        def is_saved() -> bool:
            return b"rdb_bgsave_in_progress:0" in call(self.node.port, "INFO", "persistence", timeout=2)

        until("the search to end", lambda: not self.api("largest-keys")["running"], START_TIMEOUT)
        until("the snapshot to end", is_saved, START_TIMEOUT, UNAVAILABLE)


@contextlib.contextmanager
def repeating(step: Callable[[], object], interval: float) -> Iterator[None]:
    """Repeats a step in the background. If it fails, so does the block."""
    stop = threading.Event()

    def run() -> None:
        while not stop.is_set():
            step()
            stop.wait(interval)

    with ThreadPoolExecutor(1) as pool:
        result = pool.submit(run)
        try:
            yield
        finally:
            stop.set()
        result.result()


def start(servers: Testbed, binary: str, port: int, nodes: int, keys: int, generator: str) -> Target:
    cluster = servers.cluster(binary, port, name=f"node-{port}", size=nodes)
    target = Target(generator, cluster.leader(), keys)
    target.bench("--prefill", "-n", "1")
    return target


def interleave(rounds: int, variants: dict[str, Callable[[], Any]]) -> dict[str, list[Any]]:
    """Runs every variant once per round, in a rotating order."""
    names = list(variants)
    results: dict[str, list[Any]] = {name: [] for name in names}
    for number in range(rounds):
        for offset in range(len(names)):
            name = names[(number + offset) % len(names)]
            results[name].append(variants[name]())
    return results


def stalls(servers: Testbed, args: argparse.Namespace) -> str:
    target = start(servers, args.quorate, args.port, 1, args.keys, args.quorate)

    def run(is_searching: bool) -> Any:
        target.wait_until_idle()
        searching = repeating(lambda: target.api("largest-keys", "POST"), PROGRESS_INTERVAL)
        with searching if is_searching else contextlib.nullcontext():
            return target.load(args.seconds or 12, "-c", "4", "--rate", "1000")["total"]["delays"]

    results = interleave(args.rounds or 5, {"no search": lambda: run(False), "during the search": lambda: run(True)})
    target.wait_until_idle()
    search = target.api("largest-keys")
    rows = [
        [
            name,
            *(f"{statistics.median(run[part] for run in runs):.2f}" for part in ("p50", "p99")),
            ", ".join(f"{run['max']:.1f}" for run in runs),
        ]
        for name, runs in results.items()
    ]
    summary = f"One search of {search['scanned']:,} keys took {search['elapsed_ms'] / 1000:.1f} s."
    return f"{summary}\n\n{table(['client latency, ms', 'p50', 'p99', 'maximum of each round'], rows)}"


def throughput(servers: Testbed, args: argparse.Namespace) -> str:
    def run(target: Target, is_open: bool) -> float:
        with repeating(target.poll, POLL_INTERVAL) if is_open else contextlib.nullcontext():
            return float(target.load(args.seconds or POLL_INTERVAL)["total"]["per_second"])

    target = start(servers, args.quorate, args.port, 3, THROUGHPUT_KEYS, args.quorate)
    pids = [node.pid for node in servers.processes]
    before = cpu_seconds(pids)
    for _ in range(REFRESHES):
        target.poll()
    refresh = (cpu_seconds(pids) - before) / REFRESHES
    summary = (
        f"One refresh and scrape takes {refresh * 1000:.1f} ms of CPU time on all nodes together: "
        f"{refresh / POLL_INTERVAL:.2%} of one CPU."
    )
    variants = {"console closed": lambda: run(target, False), "console open": lambda: run(target, True)}
    if args.baseline:
        baseline = start(servers, args.baseline, args.port + 9, 3, THROUGHPUT_KEYS, args.quorate)
        variants = {"baseline": lambda: run(baseline, False), **variants}
    results = interleave(args.rounds or 40, variants)
    reference = next(iter(results.values()))
    rows = []
    for name, rates in results.items():
        ratios = [rate / first for rate, first in zip(rates, reference, strict=True)]
        error = statistics.stdev(ratios) / len(ratios) ** 0.5
        rows.append(
            [name, f"{statistics.median(rates):,.0f}", f"{statistics.geometric_mean(ratios):.3f} ± {error:.3f}"]
        )
    return f"{summary}\n\n{table(['', 'median ops/s', 'ratio to the first row, ± standard error'], rows)}"


def main() -> None:
    measurements = {"stalls": stalls, "throughput": throughput}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", default="target/release/quorate")
    parser.add_argument("--baseline")
    parser.add_argument("--keys", type=int, default=10_000_000)
    parser.add_argument("--rounds", type=int)
    parser.add_argument("--seconds", type=float)
    parser.add_argument("--only", choices=measurements)
    parser.add_argument("--port", type=int, default=28201)
    args = parser.parse_args()

    for name, measure in measurements.items():
        if args.only not in (None, name):
            continue
        with cpus_awake(), tempfile.TemporaryDirectory(dir="/dev/shm") as directory, Testbed(directory) as servers:
            print(measure(servers, args), end="\n\n", flush=True)


if __name__ == "__main__":
    main()
