#!/usr/bin/env python3
"""How long writes stand still while the network between the nodes loses packets.

    benches/failover/loss.py [--percent 30] [--seconds 40] [--rto-min 10ms] PROGRAM…

Starts three nodes of each program in a network namespace of its own making, and drops so many of the packets to and from
their peer ports. A client of each node writes one request after the other. Needs root and iptables.
"""

import argparse
import json
import os
import pathlib
import subprocess
import sys

sys.path += [str(pathlib.Path(__file__).resolve().parents[2] / name) for name in ("benches", "tests")]
from harness import Cluster
from servers import Testbed, table

PORT = 29201
INSIDE = "QUORATE_LOSS_INSIDE"


def lose(cluster: Cluster, percent: float) -> None:
    ports = ",".join(str(node.ports.peer) for node in cluster)
    chance = ["-m", "statistic", "--mode", "random", "--probability", str(percent / 100)]
    rule = ["-p", "tcp", "-m", "multiport", "--ports", ports, *chance, "-j", "DROP"]
    subprocess.run(["iptables", "--append", "INPUT", *rule], check=True)


def load(program: str, cluster: Cluster, seconds: int) -> subprocess.Popen:
    nodes = ",".join(f"127.0.0.1:{node.port}" for node in cluster)
    line = [program, "bench", nodes, "--json", "--mix", "set", "-c", str(len(cluster.nodes)), "-d", f"{seconds}s"]
    return subprocess.Popen(line, stdout=subprocess.PIPE)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--percent", type=float, default=30)
    parser.add_argument("--seconds", type=int, default=40)
    parser.add_argument("--rto-min", help="how long TCP waits at least before it sends again; default: as Linux has it")
    parser.add_argument("programs", nargs="+")
    options = parser.parse_args()
    if INSIDE not in os.environ:
        os.execvpe("unshare", ["unshare", "--net", sys.executable, *sys.argv], os.environ | {INSIDE: "yes"})
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    if options.rto_min:
        route = ["local", "127.0.0.1", "dev", "lo", "table", "local", "proto", "kernel", "scope", "host"]
        subprocess.run(["ip", "route", "replace", *route, "rto_min", options.rto_min], check=True)
    with Testbed() as servers:
        named = enumerate(options.programs)
        clusters = [servers.cluster(program, PORT + 10 * i, name=f"cluster{i}") for i, program in named]
        for cluster in clusters:
            cluster.leader()
            lose(cluster, options.percent)
        loads = [load(options.programs[0], cluster, options.seconds) for cluster in clusters]
        totals = [json.loads(process.communicate()[0])["total"] for process in loads]
        subprocess.run(["iptables", "--flush", "INPUT"], check=True)
    rows = [
        [program, *(f"{n:.0f}" for n in (of["ok"], of["errors"], *map(of["delays"].get, ("p50", "p95", "max"))))]
        for program, of in zip(options.programs, totals, strict=True)
    ]
    print(table(["binary", "writes", "errors", "p50, ms", "p95, ms", "max, ms"], rows))


main()
