"""Measures continuous backups on loopback, and prints Markdown tables.

lag          the age of the oldest entry that is committed and not archived, under full load
throughput   two clusters, with and without an archive, loaded in alternating order
restore      time and peak memory of `quorate restore`, from a snapshot with 90 % of the data and a log with the rest

MinIO shares the CPUs with the nodes and the load generator. Its CPU time is listed separately.
"""

import argparse
import concurrent.futures
import json
import os
import pathlib
import random
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from cluster import REDIS, Client
from servers import NODES, Cluster, Servers, table, wait_for
from stores import STORES, Directory, Minio

Store = Directory | Minio
QUORATE = os.environ["QUORATE"]
# `Client(1)` connects to this port.
PORT = REDIS + 1
WORKLOADS = {"SET, 50 connections": ["-c", "50"], "SET, 50 connections, pipeline 16": ["-c", "50", "-p", "16"]}
# `quorate bench` cuts its values from random text of twice the largest size. A large size that practically never occurs
# keeps the values from repeating, which would make compression unrealistically cheap.
WRITES = ["--mix=set", "--size=128:4000000000,8000000:1"]
POLL_INTERVAL = 0.1
VALUE_BYTES = 1000
KEYS_PER_REQUEST = 500


def get(cluster: Cluster, node: int, path: str) -> Any:
    with urllib.request.urlopen(f"http://127.0.0.1:{cluster.at(node) + 1}{path}", timeout=60) as response:
        return json.load(response)


def archived_index(cluster: Cluster, node: int, what: str = "archived") -> int:
    return (get(cluster, node, "/v1/archive")[what] or {"index": -1})["index"]


def wait_for_archive(cluster: Cluster) -> None:
    leader = cluster.leader()
    committed = get(cluster, leader, "/v1/cluster")["committed"]
    wait_for("the archive", lambda: archived_index(cluster, leader) >= committed)


def archive_flags(store: Store) -> list[str]:
    return [f"--archive={store.location('bench')}", *store.flags]


def follower_port(cluster: Cluster) -> int:
    leader = cluster.leader()
    return cluster.at(next(node for node in NODES if node != leader))


def store_cpu_seconds(store: Store) -> float:
    if not isinstance(store, Minio):
        return 0
    fields = pathlib.Path(f"/proc/{store.process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


@contextmanager
def fresh(kind: str) -> Iterator[tuple[pathlib.Path, Store]]:
    with tempfile.TemporaryDirectory(prefix="quorate-backup-") as name:
        store = STORES[kind](pathlib.Path(name))
        try:
            yield pathlib.Path(name), store
        finally:
            store.stop()


def measure_lag(kind: str, options: argparse.Namespace) -> Iterator[list[str]]:
    """Times each commit index from outside, so the result does not depend on the archiver's own metric."""
    with fresh(kind) as (work, store), Servers(work) as servers, concurrent.futures.ThreadPoolExecutor() as pool:
        cluster = Cluster(servers, QUORATE, PORT, *archive_flags(store))
        for name, flags in WORKLOADS.items():
            wait_for_archive(cluster)
            leader, port = cluster.leader(), follower_port(cluster)
            load = pool.submit(servers.load, QUORATE, port, cluster.names(), options.lag_seconds, *WRITES, *flags)
            pending: list[tuple[int, float]] = []
            lags = []
            while not load.done() or pending:
                if not load.done():
                    pending.append((get(cluster, leader, "/v1/cluster")["committed"], time.monotonic()))
                archived = archived_index(cluster, leader)
                pending = [(index, seen) for index, seen in pending if index > archived]
                lags.append(time.monotonic() - pending[0][1] if pending else 0)
                if lags[-1] > 300:
                    sys.exit("the archive has stalled")
                time.sleep(POLL_INTERVAL)
            yield [kind, name, f"{load.result().rate:,.0f}", f"{statistics.median(lags):.1f}", f"{max(lags):.1f}"]


def measure_throughput(kind: str, options: argparse.Namespace) -> Iterator[list[str]]:
    with fresh(kind) as (work, store), Servers(work) as servers:
        plain = Cluster(servers, QUORATE, PORT + 100, name="plain")
        archiving = Cluster(servers, QUORATE, PORT, *archive_flags(store), name="archiving")

        def run(cluster: Cluster, flags: list[str]) -> tuple[float, float, float]:
            """Returns ops/s, and the CPU time per operation of the nodes and of the store, in microseconds."""
            port, before = follower_port(cluster), (servers.work(cluster.names()), store_cpu_seconds(store))
            rate = servers.load(QUORATE, port, cluster.names(), options.seconds, *WRITES, *flags).rate
            # The last upload counts for this round, and must not slow down the next.
            wait_for_archive(archiving)
            after = servers.work(cluster.names()), store_cpu_seconds(store)
            nodes, in_store = ((end - start) / (rate * options.seconds) * 1e6 for start, end in zip(before, after))
            return rate, nodes, in_store

        for name, flags in WORKLOADS.items():
            results: dict[Cluster, list[tuple[float, float, float]]] = {plain: [], archiving: []}
            for number in range(options.rounds + 1):
                for cluster in (plain, archiving) if number % 2 else (archiving, plain):
                    results[cluster].append(run(cluster, flags))
            # The first round is a warm-up. Means include the rounds with a snapshot, which a median would drop.
            without, with_archive = results[plain][1:], results[archiving][1:]
            (rate, cpu, _), (own_rate, own_cpu, store_cpu) = (
                map(statistics.mean, zip(*rounds)) for rounds in (without, with_archive)
            )
            changes = [100 * (own[0] / other[0] - 1) for other, own in zip(without, with_archive)]
            error = statistics.stdev(changes) / len(changes) ** 0.5
            yield [
                kind,
                name,
                f"{rate:,.0f}",
                f"{own_rate:,.0f}",
                f"{100 * (own_rate / rate - 1):+.1f} % ± {error:.1f}",
                f"{cpu:.2f}",
                f"{own_cpu:.2f} ({100 * (own_cpu / cpu - 1):+.1f} %)",
                f"{store_cpu:.2f}" if isinstance(store, Minio) else "–",
            ]


def fill(numbers: range) -> None:
    """Writes values that compress to half their size."""
    rng = random.Random(numbers.start)
    with Client(1, seconds=300) as client:
        for first in numbers[::KEYS_PER_REQUEST]:
            keys = range(first, min(first + KEYS_PER_REQUEST, numbers.stop))
            client("MSET", *(part for n in keys for part in (f"key:{n}", rng.randbytes(VALUE_BYTES // 2).hex())))


def build_archive(work: pathlib.Path, store: Store, keys: int) -> int:
    """Returns the archive's size."""
    in_snapshot = keys * 9 // 10
    with Servers(work) as servers:
        cluster = Cluster(servers, QUORATE, PORT, nodes=(1,))
        cluster.leader()
        fill(range(in_snapshot))
        filled = get(cluster, 1, "/v1/cluster")["committed"]
        snapshot = [QUORATE, "cluster", "snapshot", f"--url=http://127.0.0.1:{PORT + 1}"]
        subprocess.run(snapshot, check=True, capture_output=True)
    with Servers(work) as servers:
        cluster = Cluster(servers, QUORATE, PORT, *archive_flags(store), nodes=(1,))
        cluster.leader()
        wait_for("the archive's snapshot", lambda: archived_index(cluster, 1, "snapshot") >= filled)
        fill(range(in_snapshot, keys))
        wait_for_archive(cluster)
        return get(cluster, 1, "/v1/archive")["stored_bytes"]


def measure_restore(kind: str, options: argparse.Namespace) -> Iterator[list[str]]:
    for megabytes in options.megabytes:
        with fresh(kind) as (work, store):
            keys = megabytes * 10**6 // VALUE_BYTES
            stored = build_archive(work, store, keys)
            member = ["--node=1", f"--peers=1=127.0.0.1:{PORT + 2}", f"--data-dir={work / 'restored-1'}"]
            os.sync()
            with tempfile.TemporaryFile("w+") as output:
                started = time.monotonic()
                command = [QUORATE, "restore", store.location("bench"), *store.flags, *member]
                process = subprocess.Popen(command, stdout=output, stderr=output)
                _, status, usage = os.wait4(process.pid, 0)
                seconds, process.returncode = time.monotonic() - started, os.waitstatus_to_exitcode(status)
                if process.returncode:
                    output.seek(0)
                    sys.exit(f"quorate restore has failed:\n{output.read()}")
            with Servers(work) as servers:
                started = time.monotonic()
                Cluster(servers, QUORATE, PORT, name="restored", nodes=(1,)).leader()
                first_start = time.monotonic() - started
                with Client(1) as client:
                    if (found := client("DBSIZE")) != keys:
                        sys.exit(f"the restored node has {found} keys, expected {keys}")
        peak = usage.ru_maxrss * 1024 / 1e6
        yield [
            kind,
            f"{megabytes}",
            f"{stored / 1e6:.0f}",
            f"{seconds:.1f}",
            f"{seconds / megabytes * 1000:.1f}",
            f"{usage.ru_utime + usage.ru_stime:.1f}",
            f"{peak:.0f}",
            f"{peak / megabytes:.2f}",
            f"{first_start:.1f}",
        ]


MEASUREMENTS = {
    "lag": (measure_lag, ["workload", "ops/s", "median lag, s", "maximum lag, s"]),
    "throughput": (
        measure_throughput,
        [
            "workload",
            "ops/s without",
            "ops/s with archive",
            "change ± standard error",
            "CPU µs/op without",
            "CPU µs/op with archive",
            "CPU µs/op of the store",
        ],
    ),
    "restore": (
        measure_restore,
        ["data, MB", "archive, MB", "time, s", "s per GB", "CPU, s", "peak RSS, MB", "RSS per data", "first start, s"],
    ),
}


def main() -> None:
    formatter = argparse.RawDescriptionHelpFormatter
    parser = argparse.ArgumentParser(prog="benches/backup/run", description=__doc__, formatter_class=formatter)
    parser.add_argument("measurements", nargs="*", metavar="MEASUREMENT", help="default: all three")
    parser.add_argument("--store", choices=STORES, action="append", help="default: both")
    parser.add_argument("--lag-seconds", type=float, default=30, help="of load for each workload (default: 30)")
    parser.add_argument("--rounds", type=int, default=8, help="of the throughput comparison (default: 8)")
    parser.add_argument("--seconds", type=float, default=6, help="of load in each round (default: 6)")
    parser.add_argument("--megabytes", type=int, nargs="+", default=[200, 500, 1000, 2000], help="to restore")
    options = parser.parse_args()
    if not set(options.measurements) <= set(MEASUREMENTS):
        parser.error(f"expected measurements among {', '.join(MEASUREMENTS)}")
    if options.rounds < 2:
        parser.error("expected at least 2 rounds")
    for name in options.measurements or MEASUREMENTS:
        measure, head = MEASUREMENTS[name]
        print(table(["store", *head], []))
        for kind in options.store or STORES:
            for row in measure(kind, options):
                print(f"| {' | '.join(row)} |")
        print()


main()
