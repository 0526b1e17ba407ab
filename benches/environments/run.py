#!/usr/bin/env python3
"""Compares Quorate with HA Redis under the network and disk latency of real deployments, on one machine.

    local        loopback, and this machine's disk
    slow-disk    loopback, and each fsync 2 ms slower
    data-centre  0.2 ms round trip, 1 ms fsync
    three-zones  1 ms round trip, 2 ms fsync
    production   loopback, and the production profile of docs/testing.md; Redis gets its user and its 2 ms fsync

In each environment, these servers run side by side and are measured in turn, with `quorate bench` and with applications:

    redis          a primary and two asynchronous replicas, appendfsync everysec
    disk           three nodes of Quorate with the default settings
    memory         the same with `acknowledge = memory` and lease reads
    before         like disk, with the binary given by --before; skips the NodeAPI profiles
    before-memory  like memory, with that binary

Prints a table per environment. The default run takes about 40 minutes. It fails if a server bypasses the emulated
latency, if level `memory` commits nothing from memory, or if Celery misses a result with the binary under test. Needs
redis-server, a C compiler, 3050 ports from --port, and a temporary directory (TMPDIR) on a real disk. Installs Celery,
and BullMQ and ioredis with npm, into QUORATE_CACHE or `target`.
"""

import argparse
import concurrent.futures
import contextlib
import json
import pathlib
import statistics
import sys
from dataclasses import dataclass

sys.path += [str(pathlib.Path(__file__).resolve().parents[2] / name) for name in ("benches", "tests")]
from applications import Application
from awake import cpus_awake
from conditions import Conditions
from harness import UNAVAILABLE, Cluster, Servers, call, until
from harness.production import ProductionCluster
from harness.users import PASSWORD, USER, recommended_users
from report import QUANTITIES, Results, Sample, render, total
from servers import Testbed, bench
from workloads import BACKGROUND_RATE, ENVIRONMENTS, KEYS, PRODUCTION, SERVERS, WORKLOADS, Workload

# At level `memory`, the first writes after a pause are committed from disk.
WARM_UP_MS = 100
# Enough to reach the background rate in the slowest environment.
BACKGROUND_CONNECTIONS = 8
NO_REQUEST = "no request completed, which counts as one request that took the whole run"


@dataclass
class Contender:
    name: str
    # Client ports: of the leader or primary, and of a follower or replica.
    leader: int = 0
    follower: int = 0
    # Of the other follower. With Redis, of the primary.
    other: int = 0
    # None for Redis.
    cluster: Cluster | None = None
    has_users: bool = False

    def find_leader(self) -> bool:
        """Updates the ports, and returns whether the leader has changed."""
        previous = self.leader
        if self.cluster:
            self.leader, self.follower, self.other = (node.port for node in self.cluster.roles())
        return self.leader != previous

    def port(self, client: str, relay_offset: int) -> int:
        remote = self.leader + relay_offset
        return {
            "leader": self.leader,
            "remote": remote,
            "follower": self.follower if self.cluster else remote,
            "reader": self.follower if self.cluster else self.leader,
            "replica": self.follower,
        }[client]

    def counters(self) -> Sample:
        if self.name != "memory":
            return {}
        with next(node for node in self.cluster if node.port == self.leader).client() as client:
            lines = client("INFO", "quorate").decode().splitlines()
        info = dict(line.split(":", 1) for line in lines if ":" in line)
        return {"entries": int(info["quorate_log_last"]), "memory_commits": int(info["quorate_memory_commits"])}


def first_port(name: str, options: argparse.Namespace) -> int:
    return options.port + 10 * list(SERVERS).index(name)


def start(name: str, conditions: Conditions, options: argparse.Namespace) -> Contender:
    port = first_port(name, options)
    if name == "redis":
        conditions.servers.replicated(port, "everysec", conditions.offset)
        conditions.check_relayed([port])
        contender = Contender(name, port, port + 1, port)
    else:
        binary = options.before if name.startswith("before") else options.quorate
        level, flags = ("memory", ["--read-mode", "lease"]) if name.endswith("memory") else ("disk", [])
        contender = Contender(name, cluster=conditions.cluster(binary, port, *flags, name=name, level=level))
        contender.find_leader()
    bench(options.quorate, contender.leader, "--prefill", "--keys", str(KEYS), "-n", "1")
    return contender


def start_production(name: str, conditions: Conditions, options: argparse.Namespace) -> Contender:
    if name == "redis":
        contender = start(name, conditions, options)
        check_fsync_delay(contender, conditions, options.quorate)
        call(contender.leader, "ACL", "SETUSER", USER, f">{PASSWORD}", *recommended_users()[USER])
    else:
        # The profile has its own volumes and slow fsync, and checks them.
        servers = conditions.servers.cleanup.enter_context(Servers())
        binary = pathlib.Path(options.before if name.startswith("before") else options.quorate).resolve()
        settings = ["roles=any", *(["read-mode=lease"] if name.endswith("memory") else [])]
        cluster = ProductionCluster(servers, binary, first_port(name, options), *settings)
        if name.endswith("memory"):
            with cluster[1].client() as admin:
                until("level memory", lambda: admin("CONFIG", "SET", "acknowledge", "memory"), retry=UNAVAILABLE)
        contender = Contender(name, cluster=cluster)
        contender.find_leader()
    contender.has_users = True
    return contender


def start_all(environment: str, conditions: Conditions, options: argparse.Namespace) -> list[Contender]:
    if environment == PRODUCTION:
        return [start_production(server, conditions, options) for server in options.servers]
    with concurrent.futures.ThreadPoolExecutor() as threads:
        contenders = list(threads.map(lambda server: start(server, conditions, options), options.servers))
    for contender in contenders:
        check_fsync_delay(contender, conditions, options.quorate)
    return contenders


def check_fsync_delay(contender: Contender, conditions: Conditions, quorate: str) -> None:
    """Exits if any write that waits for an fsync is faster than the emulated disk."""
    floor = conditions.environment.fsync_floor_us()
    if contender.name == "redis":
        call(contender.leader, "CONFIG", "SET", "appendfsync", "always")
    then = ["--then", "WAITAOF 1 0 0"] if contender.name.endswith("memory") else []
    result = bench(quorate, contender.leader, "--mix", "set", "--keys", str(KEYS), "-c", "1", "-n", "50", *then)
    if contender.name == "redis":
        call(contender.leader, "CONFIG", "SET", "appendfsync", "everysec")
    fastest = result["total"]["delays"]["min"] * 1e3
    if fastest < floor:
        sys.exit(f"{contender.name}: a durable write took {fastest:.0f} µs: expected at least {floor} µs")


def measure_application(
    contender: Contender, workload: Workload, relay_offset: int, seconds: float
) -> tuple[Sample, list[str]]:
    before = contender.counters()
    application = Application(
        contender.port(workload.client, relay_offset), contender.other, seconds, contender.has_users
    )
    latencies = sorted(application.run(workload.options))
    latencies, warnings = (latencies, []) if latencies else ([seconds], [NO_REQUEST])
    p50, p99 = statistics.median(latencies), latencies[len(latencies) * 99 // 100]
    sample = {"rate": len(latencies) / application.seconds, "p50": p50 * 1e6, "p99": p99 * 1e6}
    sample |= {name: count - before[name] for name, count in contender.counters().items()}
    if application.has_missed_result:
        sample["missed_results"] = 1
        warnings.append("the message of a result never arrived")
    return sample, warnings


def measure(
    contender: Contender, workload: Workload, number: int, conditions: Conditions, options: argparse.Namespace
) -> tuple[Sample, list[str]]:
    """One run in the round of this number, and its warnings."""
    if workload.is_application():
        return measure_application(contender, workload, conditions.offset, options.seconds)
    # A profile has a fixed rate, opens up to 300 connections, and starts from empty keys in each round.
    factor = 2 if workload.is_profile() else 1
    duration = round(options.seconds * 1000)
    keys = f"--key-prefix {workload.options.split()[1]}.{number}:" if workload.is_profile() else f"--keys {KEYS}"
    load = f"{workload.options} {keys} --seed {number + 1} --warm-up {WARM_UP_MS * factor}ms -d {duration}ms"
    writes = f"--mix set -c {BACKGROUND_CONNECTIONS} --rate {BACKGROUND_RATE} --key-prefix other: --keys {KEYS}"
    writes += f" --warm-up {WARM_UP_MS}ms -d {duration + 30}ms"
    before = contender.counters()
    warnings = []
    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        writer = None
        if workload.has_background_writes:
            writer = thread.submit(bench, options.quorate, contender.leader, *writes.split())
        result = bench(options.quorate, contender.port(workload.client, conditions.offset), *load.split())["total"]
        if writer and writer.result()["total"]["per_second"] < 0.9 * BACKGROUND_RATE:
            warnings.append("the background writes fell more than 10 % short of their rate")
    if result["errors"] or result["unknown"]:
        warnings.append("some requests failed")
    if result["ok"]:
        sample = {"rate": result["per_second"], **{name: result["delays"][name] * 1e3 for name in ("p50", "p99")}}
    else:
        warnings.append(NO_REQUEST)
        sample = {"rate": 1e3 / duration, "p50": duration * 1e3, "p99": duration * 1e3}
    sample |= {name: count - before[name] for name, count in contender.counters().items()}
    return sample, warnings


def run_environment(name: str, workloads: list[Workload], options: argparse.Namespace) -> Results:
    results = Results(round_trip_us=[], fsync_us=[], samples={each.name: {} for each in workloads}, warnings=[])
    with Testbed() as servers:
        conditions = Conditions(servers, ENVIRONMENTS[name], options.port)
        contenders = start_all(name, conditions, options)
        for number in range(options.rounds):
            print(f"{name}: round {number + 1} of {options.rounds}", file=sys.stderr)
            results["round_trip_us"].append(conditions.round_trip_us())
            results["fsync_us"].append(conditions.fsync_us())
            # The order rotates, so that no server always runs after the same other one.
            first = number % len(contenders)
            for workload in workloads:
                for contender in contenders[first:] + contenders[:first]:
                    if contender.name != "before" or not workload.is_profile():
                        sample, warnings = measure(contender, workload, number, conditions, options)
                        results["samples"][workload.name].setdefault(contender.name, []).append(sample)
                        where = f"{SERVERS[contender.name]}, {workload.name}, round {number + 1}"
                        results["warnings"] += [f"{where}: {each}" for each in warnings]
            for contender in contenders:
                if contender.find_leader():
                    results["warnings"].append(f"{SERVERS[contender.name]}, round {number + 1}: the leader changed")
    return results


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", default="target/dist/quorate", metavar="BINARY")
    parser.add_argument("--before", metavar="BINARY", help="an older binary to compare with")
    parser.add_argument("--environments", nargs="+", choices=ENVIRONMENTS, default=list(ENVIRONMENTS))
    parser.add_argument("--servers", nargs="+", choices=SERVERS, default=["redis", "disk", "memory"])
    parser.add_argument("--only", nargs="+", default=[""], metavar="TEXT", help="workloads whose name contains one")
    parser.add_argument("--full", action="store_true", help="run every workload wherever it can run")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=2, help="per run")
    parser.add_argument("--quantities", nargs="+", choices=QUANTITIES, default=[], help="default: one per workload")
    parser.add_argument("--let-idle", action="store_true", help="let the CPUs go idle (see benches/awake.py)")
    parser.add_argument("--port", type=int, default=28001)
    parser.add_argument("--save", type=pathlib.Path, metavar="FILE", help="write the raw results as JSON")
    parser.add_argument("--render", type=pathlib.Path, nargs="+", metavar="FILE", help="only print saved results")
    options = parser.parse_args()
    if options.rounds < 1 or options.seconds < 0.01:
        parser.error("expected at least 1 round, of at least 0.01 seconds")
    has_before = any(server.startswith("before") for server in options.servers)
    if has_before and not options.before:
        parser.error("the servers `before` and `before-memory` need --before")
    options.servers = list(dict.fromkeys(options.servers + (["before"] if options.before and not has_before else [])))
    return options


def main() -> None:
    options = parse_options()
    run: dict[str, Results] = {}
    if options.render:
        for file in options.render:
            run |= json.loads(file.read_text())
        print(render(run, options.quantities))
        return
    selected = [each for each in WORKLOADS if any(text in each.name for text in options.only)]
    for name in options.environments:
        # The profile's nodes have their own sessions, and Linux would give the busy loops as much CPU as a node.
        with contextlib.nullcontext() if options.let_idle or name == PRODUCTION else cpus_awake():
            if workloads := [each for each in selected if each.runs_in(name, options.full)]:
                run[name] = run_environment(name, workloads, options)
                if options.save:
                    options.save.write_text(json.dumps(run, indent=1))
    if not run:
        sys.exit("no workload matches --only in these environments; --full adds the remaining combinations")
    print(render(run, options.quantities))
    for name, results in run.items():
        # An idle cluster also appends an entry now and then.
        if total(results, "entries") > 100 and not total(results, "memory_commits"):
            sys.exit(f"{name}: level `memory` committed no entry from memory")
        tested = (of.get(server, []) for of in results["samples"].values() for server in ("disk", "memory"))
        if any("missed_results" in sample for samples in tested for sample in samples):
            sys.exit(f"{name}: Celery missed a result")


main()
