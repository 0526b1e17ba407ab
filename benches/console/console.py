#!/usr/bin/env python3
"""What the console costs clients: stalls during the search for the largest keys, and throughput while it is open.

    benches/console/console.py [--quorate target/release/quorate] [--keys 10000000] [--nodes 1] [--rounds 3]
                               [--seconds 10] [--only stalls|throughput] [--port 28201]

Stalls: four clients send 2,000 SET and GET requests per second to the node that searches. The search restarts whenever
it ends. Rounds without a search alternate with them, and show the stalls that the machine causes by itself.
Throughput: 50 clients send requests at full speed, with and without the requests of an open overview page.
Ten million keys need about 1.5 GB of memory on each node.
"""

import argparse
import contextlib
import json
import pathlib
import statistics
import subprocess
import sys
import tempfile
import threading
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from servers import Cluster, Servers, ask, table, wait_for

POLLED_PATHS = ("doctor", "cluster", "stats", "slow")
POLL_INTERVAL = 2.0
PROGRESS_INTERVAL = 0.25


@dataclass
class Target:
    """The node that serves both the clients and the console."""

    quorate: str
    port: int
    keys: int

    def api(self, path: str, method: str = "GET") -> Any:
        request = urllib.request.Request(f"http://127.0.0.1:{self.port + 1}/v1/{path}", method=method)
        with urllib.request.urlopen(request, timeout=60) as response:
            return json.load(response)

    def bench(self, *options: str) -> Any:
        command = [self.quorate, "bench", str(self.port), "--json", "--keys", str(self.keys), "--size", "16", *options]
        return json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=True).stdout)["total"]

    def wait_until_idle(self) -> None:
        wait_for("an idle search", lambda: not self.api("largest-keys")["running"])
        wait_for("the snapshot", lambda: "rdb_bgsave_in_progress:0" in ask(self.port, "INFO persistence"))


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


def alternate(
    target: Target, rounds: int, options: list[str], step: Callable[[], object], interval: float
) -> tuple[list[Any], list[Any]]:
    """Returns the results of a workload without and with a background step."""
    results: dict[bool, list[Any]] = {False: [], True: []}
    for number in range(rounds):
        for is_active in (False, True) if number % 2 else (True, False):
            target.wait_until_idle()
            with repeating(step, interval) if is_active else contextlib.nullcontext():
                results[is_active].append(target.bench("--mix", "set=1,get=1", *options))
    return results[False], results[True]


def stalls(target: Target, rounds: int, duration: str) -> str:
    options = ["-c", "4", "--rate", "2000", "-d", duration]
    runs = alternate(target, rounds, options, lambda: target.api("largest-keys", "POST"), PROGRESS_INTERVAL)
    target.wait_until_idle()
    search = target.api("largest-keys")
    rows = [
        [
            name,
            *(f"{statistics.median(run['delays'][part] for run in results):.2f}" for part in ("p50", "p99")),
            ", ".join(f"{run['delays']['max']:.1f}" for run in results),
        ]
        for name, results in zip(("no search", "during the search"), runs, strict=True)
    ]
    summary = f"One search of {search['scanned']:,} keys took {search['elapsed_ms'] / 1000:.1f} s."
    return f"{summary}\n\n{table(['client latency, ms', 'p50', 'p99', 'maximum of each round'], rows)}"


def throughput(target: Target, rounds: int, duration: str) -> str:
    runs = alternate(target, rounds, ["-d", duration], lambda: [*map(target.api, POLLED_PATHS)], POLL_INTERVAL)
    rates = [[run["per_second"] for run in results] for results in runs]
    rows = [
        [name, f"{statistics.median(each):,.0f}", ", ".join(f"{rate:,.0f}" for rate in each)]
        for name, each in zip(("closed", "open"), rates, strict=True)
    ]
    return table(["console", "median ops/s", "each round"], rows)


def main() -> None:
    measurements = {"stalls": stalls, "throughput": throughput}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", default="target/release/quorate")
    parser.add_argument("--keys", type=int, default=10_000_000)
    parser.add_argument("--nodes", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=10)
    parser.add_argument("--only", choices=measurements)
    parser.add_argument("--port", type=int, default=28201)
    args = parser.parse_args()

    with tempfile.TemporaryDirectory() as directory, Servers(pathlib.Path(directory)) as servers:
        cluster = Cluster(servers, args.quorate, args.port, nodes=tuple(range(1, args.nodes + 1)))
        target = Target(args.quorate, cluster.at(cluster.leader()), args.keys)
        target.bench("--prefill", "-n", "1")
        for name, measure in measurements.items():
            if args.only in (None, name):
                print(measure(target, args.rounds, f"{round(args.seconds * 1000)}ms"), end="\n\n", flush=True)


if __name__ == "__main__":
    main()
