"""Injects faults into three nodes in the production profile, while pipelines keep them saturated.

The pipelines check their own replies. Beside them, `quorate chaos` runs its workloads at a rate whose history it can
still search. Its own faults need a cluster that it has started, so this script injects them.
"""

import argparse
import collections
import concurrent.futures
import pathlib
import random
import shutil
import signal
import subprocess
import threading
import time

from harness import QUORATE, UNAVAILABLE, Failed, Servers, until
from harness.production import RESTART_DELAY, ProductionCluster, ProductionNode
from harness.users import PASSWORD, USER
from writers import CHUNK_INCREMENTS, Writer

WRITERS = 24
# Small log limits force snapshot transfers. The network faults select packets by their addresses.
SETTINGS = ("segment-bytes=8mb", "snapshot-log-bytes=32mb", "log-kept-bytes-max=8mb", "bind-outgoing={host}")
FAULTS = ("kill", "restart", "wipe", "pause", "transfer", "membership", "cut", "cut-one-way", "loss")
# In seconds, from a recovery to the next fault.
FAULT_INTERVAL = 1


def administer(node: ProductionNode, *arguments: object) -> None:
    """Runs `quorate cluster`, again if an election gets in its way."""
    command = [QUORATE, "cluster", *map(str, arguments)]
    environment = {"QUORATE_CONFIG": str(node.installation.config)}
    until(f"{command} to succeed", lambda: subprocess.call(command, env=environment, stdout=subprocess.DEVNULL) == 0)


def drop_packets(fault: str, node: ProductionNode, seconds: float) -> None:
    peers = ["-p", "tcp", "-m", "multiport", "--ports", str(node.ports.peer)]
    share = ["-m", "statistic", "--mode", "random", "--probability", "0.33"] if fault == "loss" else []
    sides = ("-s", "-d") if fault == "cut" else ("-s",)
    rules = [["INPUT", side, node.installation.host, *peers, *share, "-j", "DROP"] for side in sides]
    for rule in rules:
        subprocess.check_call(["iptables", "-w", "-A", *rule])
    time.sleep(seconds)
    for rule in rules:
        subprocess.check_call(["iptables", "-w", "-D", *rule])


def inject(fault: str, cluster: ProductionCluster, node: ProductionNode, seconds: float) -> None:
    match fault:
        case "kill" | "kill-all" | "restart" | "wipe":
            victims = cluster.nodes if fault == "kill-all" else [node]
            for victim in victims:
                victim.stop(signal.SIGTERM if fault == "restart" else signal.SIGKILL)
            if fault == "wipe":
                shutil.rmtree(node.directory)
            time.sleep(RESTART_DELAY)
            for victim in victims:
                victim.start()
        case "pause":
            node.pause()
            time.sleep(seconds)
            node.resume()
        case "transfer":
            administer(node, "transfer")
        case "membership":
            member = node.api("/v1/cluster")["answered_by"]
            for change in ("demote", "promote"):
                administer(node, change, member, "--force", "--wait=60s")
        case _:
            drop_packets(fault, node, seconds)


def wait_for_recovery(cluster: ProductionCluster, writers: dict[Writer, concurrent.futures.Future[None]]) -> None:
    """Waits until all nodes serve and vote, and every writer has made progress."""
    before = {writer: writer.succeeded for writer in writers}

    def has_recovered() -> bool:
        cluster.servers.check()
        for future in writers.values():
            if future.done():
                future.result()
        members = cluster[1].api("/v1/cluster")["nodes"].values()
        healthy = [member["voter"] and (member.get("report") or {}).get("ready") for member in members]
        return healthy == [True] * len(cluster.nodes) and all(writer.succeeded > before[writer] for writer in writers)

    until("the cluster to recover", has_recovered, retry=UNAVAILABLE, explain=lambda: cluster[1].api("/v1/cluster"))


def run_faults(cluster: ProductionCluster, options: argparse.Namespace) -> tuple[list[str], list[Writer]]:
    """Injects each fault once before any repeats, half of them on the leader."""
    # At level `memory`, a crash of all nodes may lose writes.
    kinds = [*FAULTS, "kill-all"] if options.level == "disk" else FAULTS
    rng, stop, started = random.Random(options.seed), threading.Event(), time.monotonic()
    writers = [Writer(number, [node.port for node in cluster], stop) for number in range(WRITERS)]
    injected, bag = [], []
    with concurrent.futures.ThreadPoolExecutor(WRITERS) as pool:
        futures = {writer: pool.submit(writer.run) for writer in writers}
        try:
            while time.monotonic() < started + options.seconds:
                time.sleep(FAULT_INTERVAL)
                bag = bag or rng.sample(kinds, len(kinds))
                injected.append(bag.pop())
                (node,) = rng.choices(cluster.roles(), weights=(2, 1, 1))
                print(f"{time.monotonic() - started:5.0f} s  {injected[-1]} of {node.name}")
                inject(injected[-1], cluster, node, rng.uniform(1, 6))
                wait_for_recovery(cluster, futures)
        finally:
            stop.set()
    for future in futures.values():
        future.result()
    return injected, writers


def run(servers: Servers, options: argparse.Namespace) -> None:
    cluster = ProductionCluster(servers, QUORATE, 7501, *SETTINGS)
    with cluster[1].client() as admin:
        admin("CONFIG", "SET", "acknowledge", options.level)
        admin("ACL", "SETUSER", USER, "~chaos:*", "&chaos:*")
    addresses = [f"127.0.0.1:{node.port}" for node in cluster]
    # Its final reads should follow the last fault.
    duration = f"--duration={options.seconds + 20}s"
    flags = [f"--user={USER}", duration, f"--seed={options.seed}", "--clients=2", "--rate=5"]
    chaos = subprocess.Popen([QUORATE, "chaos", *addresses, *flags], env={"QUORATE_PASSWORD": PASSWORD})
    servers.cleanup.callback(chaos.kill)
    started = time.monotonic()
    injected, writers = run_faults(cluster, options)
    seconds, entries = time.monotonic() - started, cluster.leader().api("/v1/node")["last_log"]
    if chaos.wait():
        raise Failed(f"quorate chaos exited with status {chaos.returncode}")

    counters = [counter for writer in writers for counter in writer.counters]
    for node in cluster:
        with node.client() as client:
            for counter, reply in zip(counters, client("MGET", *(each.key for each in counters)), strict=True):
                counter.check_final(reply)
    cluster.deployment.check_no_denials()
    requests = sum(writer.succeeded for writer in writers)
    print(f"{requests} pipelined requests: {requests / seconds:.0f} per second, {requests // entries} per log entry")
    if requests < CHUNK_INCREMENTS * entries:
        raise Failed(f"the load was too light: expected at least {CHUNK_INCREMENTS} requests per log entry")
    print(", ".join(f"{count} {fault}" for fault, count in sorted(collections.Counter(injected).items())))
    print(f"ok: {len(injected)} faults at full load")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("level", choices=("disk", "memory"))
    parser.add_argument("seconds", type=int)
    parser.add_argument("seed", type=int)
    options = parser.parse_args()
    with Servers(pathlib.Path.cwd()) as servers:
        run(servers, options)


if __name__ == "__main__":
    main()
