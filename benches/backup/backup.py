"""Measures continuous backups on loopback, and prints Markdown tables.

lag          the age of the oldest entry that is committed and not archived, under full load
throughput   two clusters, with and without an archive, loaded in alternating order
restore      time and peak memory of `quorate restore`, from a snapshot with 90 % of the data and a log with the rest

MinIO shares the CPUs with the nodes and the load generator. Its CPU time is listed separately.
"""

import argparse
import concurrent.futures
import os
import pathlib
import random
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager

from harness import Client, Cluster, Node, call, until
from servers import START_TIMEOUT, Testbed, cpu_seconds, load, table
from stores import STORES, Directory, Minio

Store = Directory | Minio
QUORATE = os.environ["QUORATE"]
PORT = 14401
WORKLOADS = {"SET, 50 connections": ["-c", "50"], "SET, 50 connections, pipeline 16": ["-c", "50", "-p", "16"]}
# `quorate bench` cuts its values from random text of twice the largest size. A large size that practically never occurs
# keeps the values from repeating, which would make compression unrealistically cheap.
WRITES = ["--mix=set", "--size=128:4000000000,8000000:1"]
POLL_INTERVAL = 0.1
VALUE_BYTES = 1000
KEYS_PER_REQUEST = 500


def committed_index(node: Node) -> int:
    return node.api("/v1/cluster", timeout=60)["committed"]


def archived_index(node: Node, what: str = "archived") -> int:
    return (node.api("/v1/archive", timeout=60)[what] or {"index": -1})["index"]


def wait_for_archive(cluster: Cluster) -> None:
    leader = cluster.leader()
    committed = committed_index(leader)
    until("the archive to catch up", lambda: archived_index(leader) >= committed, START_TIMEOUT)


def archive_flags(store: Store) -> list[str]:
    return [f"--archive={store.location('bench')}", *store.flags]


def cpu_times(cluster: Cluster, store: Store) -> tuple[float, float]:
    """The CPU seconds of the nodes and of the store."""
    in_store = cpu_seconds([store.process.pid]) if isinstance(store, Minio) else 0
    return cpu_seconds(node.pid for node in cluster), in_store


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
    with fresh(kind) as (work, store), Testbed(work) as servers, concurrent.futures.ThreadPoolExecutor() as pool:
        cluster = servers.cluster(QUORATE, PORT, *archive_flags(store))
        for name, flags in WORKLOADS.items():
            wait_for_archive(cluster)
            leader, follower, _ = cluster.roles()
            run = pool.submit(load, QUORATE, follower.port, cluster, options.lag_seconds, *WRITES, *flags)
            pending: list[tuple[int, float]] = []
            lags = []
            while not run.done() or pending:
                if not run.done():
                    pending.append((committed_index(leader), time.monotonic()))
                archived = archived_index(leader)
                pending = [(index, seen) for index, seen in pending if index > archived]
                lags.append(time.monotonic() - pending[0][1] if pending else 0)
                if lags[-1] > 300:
                    sys.exit("the archive has stalled")
                time.sleep(POLL_INTERVAL)
            yield [kind, name, f"{run.result().rate:,.0f}", f"{statistics.median(lags):.1f}", f"{max(lags):.1f}"]


def measure_throughput(kind: str, options: argparse.Namespace) -> Iterator[list[str]]:
    with fresh(kind) as (work, store), Testbed(work) as servers:
        plain = servers.cluster(QUORATE, PORT + 100, name="plain")
        archiving = servers.cluster(QUORATE, PORT, *archive_flags(store), name="archiving")

        def run(cluster: Cluster, flags: list[str]) -> tuple[float, float, float]:
            """Returns ops/s, and the CPU time per operation of the nodes and of the store, in microseconds."""
            port, before = cluster.roles()[1].port, cpu_times(cluster, store)
            rate = load(QUORATE, port, cluster, options.seconds, *WRITES, *flags).rate
            # The last upload counts for this round, and must not slow down the next.
            wait_for_archive(archiving)
            after = cpu_times(cluster, store)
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
    with Client(PORT, timeout=300) as client:
        for first in numbers[::KEYS_PER_REQUEST]:
            keys = range(first, min(first + KEYS_PER_REQUEST, numbers.stop))
            client("MSET", *(part for n in keys for part in (f"key:{n}", rng.randbytes(VALUE_BYTES // 2).hex())))


def build_archive(work: pathlib.Path, store: Store, keys: int) -> int:
    """Returns the archive's size."""
    in_snapshot = keys * 9 // 10
    with Testbed(work) as servers:
        node = servers.cluster(QUORATE, PORT, size=1).leader()
        fill(range(in_snapshot))
        filled = committed_index(node)
        snapshot = [QUORATE, "cluster", "snapshot", f"--url={node.url}"]
        subprocess.run(snapshot, check=True, capture_output=True)
    with Testbed(work) as servers:
        cluster = servers.cluster(QUORATE, PORT, *archive_flags(store), size=1)
        node = cluster.leader()
        until("the archive's snapshot", lambda: archived_index(node, "snapshot") >= filled, START_TIMEOUT)
        fill(range(in_snapshot, keys))
        wait_for_archive(cluster)
        return node.api("/v1/archive", timeout=60)["stored_bytes"]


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
            with Testbed(work) as servers:
                started = time.monotonic()
                servers.cluster(QUORATE, PORT, name="restored", size=1).leader()
                first_start = time.monotonic() - started
                if (found := call(PORT, "DBSIZE")) != keys:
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
