#!/usr/bin/env python3
"""How long one client waits for a GET, in each mode of reading, beside a Redis of the same run.

    benches/reading/reading.py [--quorate target/dist/quorate] [--redis redis-server] [--port 7201] [--rounds 7]

Starts a Redis without persistence and three nodes on loopback, on ports from `--port` on. Prints the median of each
mode, and the median of its ratios to Redis, round by round. Needs nothing but Python and a redis-server.
"""

import argparse
import pathlib
import socket
import statistics
import sys
import time

sys.path += [str(pathlib.Path(__file__).resolve().parents[2] / name) for name in ("benches", "tests")]
from harness import Client, call
from servers import Testbed

REQUESTS = 1500


def wait(port: int, mode: str) -> float:
    """Microseconds: the median of many requests, one after the other."""
    with Client(port, timeout=None) as client:
        connection = client.socket
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if mode:
            client("CLIENT", "READMODE", mode)
        times = []
        for _ in range(REQUESTS):
            began = time.perf_counter()
            # Encoding and parsing in Python would count as latency.
            connection.sendall(b"GET key\r\n")
            connection.recv(1 << 16)
            times.append(time.perf_counter() - began)
    return statistics.median(times) * 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", default="target/dist/quorate")
    parser.add_argument("--redis", default="redis-server")
    parser.add_argument("--port", type=int, default=7201)
    parser.add_argument("--rounds", type=int, default=7)
    options = parser.parse_args()
    redis = options.port + 10
    with Testbed() as servers:
        servers.redis(redis, program=options.redis)
        cluster = servers.cluster(options.quorate, options.port)
        cluster.leader()
        nodes = [node.port for node in cluster]
        for port in (redis, nodes[0]):
            call(port, "SET", "key", "x" * 16)
        figures: dict[str, list[float]] = {}
        for _ in range(options.rounds):
            figures.setdefault("Redis", []).append(wait(redis, ""))
            for mode in ("index", "lease", "local"):
                figures.setdefault(mode, []).append(statistics.mean(wait(port, mode) for port in nodes))
        for name, times in figures.items():
            ratio = statistics.median(a / b for a, b in zip(times, figures["Redis"], strict=True))
            print(f"{name:6} {statistics.median(times):6.0f} µs  {ratio:.2f}")


main()
