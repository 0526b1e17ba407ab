#!/usr/bin/env python3
"""CPU time per request of Quorate's busiest thread, compared with the main thread of an HA Redis' primary.

A node spreads its connections over all cores, but one consensus thread replicates and applies every write. With a host
for each node, that thread bounds the write throughput, as the main thread does in Redis. The bound is inferred from CPU
time: it ignores the network, the disk and contention between cores.

Three nodes with lease reads, and a primary with two replicas and appendfsync everysec, run the workloads in turns.
Clients connect to the leader and to the primary. Prints the median and the range of the rounds. Needs redis-server and
250 ports from --port, and installs BullMQ like benches/environments/run.py.
"""

import argparse
import pathlib
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass

sys.path += [
    str(pathlib.Path(__file__).resolve().parents[2] / name) for name in ("benches", "benches/environments", "tests")
]
from applications import BACKLOG_JOBS_PER_SECOND, COUNT, backlog
from conditions import ENVIRONMENTS, Conditions
from harness import call
from servers import THREADS, Testbed, bench, spread, table
from workloads import KEYS


@dataclass
class Workload:
    name: str
    # Both take the server's port. Only `run` is measured, and returns its number of requests.
    prepare: Callable[[int], object]
    run: Callable[[int], int]


def workloads(quorate: str, seconds: float, sha: str) -> Iterator[Workload]:
    duration = f"{round(seconds * 1000)}ms"

    def generated(name: str, *flags: str) -> Workload:
        def run(port: int, *limit: str) -> int:
            total = bench(quorate, port, "--keys", str(KEYS), *limit, *flags)["total"]
            if total["errors"] or total["unknown"] or not total["ok"]:
                sys.exit(f"{name}: requests to port {port} failed")
            return int(total["ok"])

        # At level `memory`, the first writes after a pause are committed from disk.
        return Workload(name, lambda port: run(port, "-n", "2000"), lambda port: run(port, "-d", duration))

    yield generated("SET, 200 connections", "--mix", "set", "-c", "200")
    yield generated("SET, 50 connections, pipeline 16", "--mix", "set", "-c", "50", "-p", "16")
    script = ("--command", f"EVALSHA {sha} 1 __key__", "--key-prefix", "counter:")
    yield generated("rate limiter script, 200 connections", *script, "-c", "200")
    jobs = round(seconds * BACKLOG_JOBS_PER_SECOND)
    yield Workload(
        "BullMQ backlog, per job",
        lambda port: backlog("add", port, jobs),
        lambda port: len(backlog("drain", port, jobs)),
    )


def thread_micros(pids: list[int]) -> dict[tuple[int, int, str], float]:
    """The CPU time so far, by process, thread and the thread's job."""
    times = {}
    for pid in pids:
        for task in pathlib.Path(f"/proc/{pid}/task").iterdir():
            try:
                name, nanos = (task / "comm").read_text().strip(), int((task / "schedstat").read_text().split()[0])
            except OSError:
                # It has just ended.
                continue
            times[pid, int(task.name), "main" if int(task.name) == pid else THREADS.get(name, "other")] = nanos / 1e3
    return times


def measure(workload: Workload, port: int, pids: list[int]) -> dict[str, float]:
    """The CPU time per request of the threads with each job, in the process in which they took the most."""
    workload.prepare(port)
    before = thread_micros(pids)
    requests = workload.run(port)
    used = {thread: micros - before.get(thread, 0) for thread, micros in thread_micros(pids).items()}
    return {
        job: max(sum(used[thread] for thread in used if thread[::2] == (pid, job)) for pid in pids) / requests
        for job in ("main", "consensus", "connections")
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", default="target/dist/quorate", metavar="BINARY")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=1, help="per run")
    parser.add_argument("--acknowledge", choices=("disk", "memory"), default="memory")
    parser.add_argument("--port", type=int, default=29001)
    options = parser.parse_args()
    rows = []
    with Testbed() as servers:
        conditions = Conditions(servers, ENVIRONMENTS["local"], options.port)
        cluster = conditions.cluster(options.quorate, options.port, "--read-mode", "lease", level=options.acknowledge)
        primary = servers.replicated(options.port + 10, "everysec")[0]
        for port in (cluster.leader().port, primary.port):
            bench(options.quorate, port, "--prefill", "--keys", str(KEYS), "-n", "1")
            sha = call(port, "SCRIPT", "LOAD", COUNT).decode()
        for workload in workloads(options.quorate, options.seconds, sha):
            rounds = []
            for _ in range(options.rounds):
                theirs = measure(workload, primary.port, [primary.pid])["main"]
                ours = measure(workload, cluster.leader().port, [node.pid for node in cluster])
                rounds.append((theirs, ours["consensus"], ours["connections"], theirs / ours["consensus"]))
            rows.append([workload.name, *(spread(list(column)) for column in zip(*rounds, strict=True))])
    head = ["Redis' main thread, µs", "consensus thread, µs", "connection threads, µs", "inferred bound, times Redis'"]
    print(table(["workload", *head], rows))


main()
