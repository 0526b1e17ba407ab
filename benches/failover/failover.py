#!/usr/bin/env python3
"""Kills the leader of a cluster under load, and draws what its clients see.

    benches/failover/failover.py [--quorate target/dist/quorate] [--port 7101] [--svg docs/failover.svg]
    benches/failover/failover.py --silent --runs 9

Starts three `quorate serve` on loopback, on nine ports from `--port` on. Clients of every node count with INCR, each
in a key of its own, one request after the other. Then the leader gets SIGKILL. A client of the other nodes must see no
error, and each reply must be one more than the last: an INCR that was lost, or executed twice, ends the run with an
error. Clients of the leader connect to the next node. Needs nothing but Python.

With `--silent` the leader gets SIGSTOP: its connections stay open, as those of a host without power do.
"""

import argparse
import itertools
import os
import pathlib
import signal
import socket
import statistics
import sys
import threading
import time

sys.path += [str(pathlib.Path(__file__).resolve().parents[2] / name) for name in ("benches", "tests")]
from servers import Testbed

# How long clients write before the leader dies, after that, and from which moment on it is drawn.
BEFORE, AFTER, DRAWN = 3.0, 2.5, 1.0
BIN = 0.05


class Client(threading.Thread):
    """Counts in a key of its own and notes when each reply came."""

    def __init__(self, name: str, ports: list[int], until: threading.Event):
        super().__init__(daemon=True)
        self.key, self.ports, self.until = f"count:{name}", ports, until
        self.replies: list[float] = []
        self.value = self.broken = 0
        self.wrong: list[str] = []

    def run(self):
        line = f"INCR {self.key}\r\n".encode()
        for port in itertools.cycle(self.ports):
            try:
                with socket.create_connection(("127.0.0.1", port), 10) as connection:
                    connection.settimeout(10)
                    while not self.until.is_set():
                        connection.sendall(line)
                        self.take(connection.recv(256))
                    return
            except OSError:
                self.broken += 1
                time.sleep(0.01)

    def take(self, reply: bytes):
        if not reply:
            raise ConnectionResetError
        now = time.monotonic()
        if not reply.startswith(b":"):
            self.wrong.append(f"{self.key}: {reply!r}")
            return
        # The outcome of a request whose connection broke is unknown: it counts or it does not.
        value = int(reply[1:])
        if not self.value < value <= self.value + 1 + self.broken:
            self.wrong.append(f"{self.key}: {value} follows {self.value}")
        self.value, self.broken = value, 0
        self.replies.append(now)


def measure(program: str, port: int, per_node: int, end: int) -> tuple[float, list[Client], list[Client]]:
    """When the leader got the signal `end`, its clients, and those of the other nodes."""
    with Testbed() as servers:
        cluster = servers.cluster(program, port)
        leader = cluster.leader()
        until = threading.Event()
        clients = {}
        for node in cluster:
            ports = [node.port, *(other.port for other in cluster if other is not node)]
            clients[node] = [Client(f"{node.number}:{i}", ports, until) for i in range(per_node)]
        everyone = list(itertools.chain(*clients.values()))
        for client in everyone:
            client.start()
        time.sleep(BEFORE)
        killed = time.monotonic()
        os.kill(leader.pid, end)
        try:
            time.sleep(AFTER)
            until.set()
        finally:
            # Its clients wait for their replies, and a process that is stopped does not end.
            if end == signal.SIGSTOP:
                os.kill(leader.pid, signal.SIGCONT)
        for client in everyone:
            client.join()
    others = [client for node in cluster if node is not leader for client in clients[node]]
    wrong = [line for client in everyone for line in client.wrong]
    wrong += [f"{client.key}: a connection broke" for client in others if client.broken]
    if wrong:
        sys.exit("\n".join(wrong))
    return killed, clients[leader], others


def rates(clients: list[Client], killed: float) -> list[float]:
    """Replies a second in each bin that is drawn."""
    bins = [0] * round((DRAWN + AFTER - 0.5) / BIN)
    for at in itertools.chain(*(client.replies for client in clients)):
        index = int((at - killed + DRAWN) // BIN)
        if 0 <= index < len(bins):
            bins[index] += 1
    return [count / BIN for count in bins]


WIDTH, HEIGHT, LEFT, RIGHT, TOP, BOTTOM = 860, 300, 62, 22, 62, 36
# Of middle brightness, so that they are read on white and on black.
INK, LIVING, MOVED, DEATH = "#7a8594", "#3b8eea", "#e0a030", "#e5534b"


def longest_pause(killed: float, others: list[Client]) -> tuple[float, float]:
    """From when until when clients of living nodes had no reply, in seconds after the leader's end."""
    times = sorted(at for client in others for at in client.replies)
    start, end = max(itertools.pairwise(times), key=lambda pair: pair[1] - pair[0])
    return start - killed, end - killed


def draw(killed: float, moved: list[Client], others: list[Client]) -> str:
    """The picture."""
    seconds = DRAWN + AFTER - 0.5
    below = rates(others, killed)
    above = [a + b for a, b in zip(below, rates(moved, killed), strict=True)]
    step = next(s for s in (100, 200, 500, 1000, 2000, 5000, 10_000, 20_000, 50_000) if max(above) / s <= 5)
    top = step * -(-max(above) // step)

    def x(second: float) -> float:
        return LEFT + (second + DRAWN) / seconds * (WIDTH - LEFT - RIGHT)

    def y(rate: float) -> float:
        return HEIGHT - BOTTOM - rate / top * (HEIGHT - TOP - BOTTOM)

    def area(values: list[float], colour: str) -> str:
        line = " ".join(
            f"{x(i * BIN - DRAWN):.1f},{y(v):.1f} {x((i + 1) * BIN - DRAWN):.1f},{y(v):.1f}"
            for i, v in enumerate(values)
        )
        return f'<polygon fill="{colour}" points="{x(-DRAWN):.1f},{y(0)} {line} {x(seconds - DRAWN):.1f},{y(0)}"/>'

    def text(at: float, height: float, words: str, anchor: str = "start", colour: str = INK, more: str = "") -> str:
        return f'<text x="{at:.1f}" y="{height:.1f}" text-anchor="{anchor}" fill="{colour}"{more}>{words}</text>'

    start, end = longest_pause(killed, others)
    pause = end - start
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}">',
        '<g font-family="sans-serif" font-size="13">',
        f"<title>The leader is killed: clients of the other nodes wait for {pause:.2f} s, and none sees an error</title>",
    ]
    for rate in range(0, int(top) + 1, step):
        parts.append(f'<path stroke="{INK}" stroke-opacity=".35" d="M{LEFT} {y(rate):.1f}H{WIDTH - RIGHT}"/>')
        parts.append(text(LEFT - 8, y(rate) + 4, f"{rate:,}", "end"))
    parts += [area(above, MOVED), area(below, LIVING)]
    for half in range(round(-DRAWN * 2), round((seconds - DRAWN) * 2) + 1):
        parts.append(text(x(half / 2), HEIGHT - BOTTOM + 20, f"{half / 2:g} s", "middle"))
    middle = y(top * 0.55)
    parts += [
        f'<path stroke="{DEATH}" stroke-width="2" d="M{x(0):.1f} {TOP - 22}V{y(0)}"/>',
        text(x(0) + 8, TOP - 10, "the leader is killed", colour=DEATH, more=' font-weight="bold"'),
        f'<path stroke="{INK}" fill="none" d="M{x(start):.1f} {middle - 5:.1f}v10m0-5H{x(end):.1f}m0-5v10"/>',
        text(x((start + end) / 2), middle - 10, f"{pause:.2f} s", "middle", more=' font-size="18" font-weight="bold"'),
        text(x((start + end) / 2), middle + 20, "no error on the other nodes,", "middle"),
        text(x((start + end) / 2), middle + 36, "no lost or duplicate write", "middle"),
        text(LEFT, 18, "Writes per second"),
    ]
    for left, colour, words in (
        (LEFT + 130, LIVING, "clients of the two other nodes"),
        (LEFT + 350, MOVED, "clients of the leader: they connect to another node"),
    ):
        parts.append(f'<rect x="{left}" y="8" width="12" height="12" fill="{colour}"/>')
        parts.append(text(left + 18, 18, words))
    return "\n".join([*parts, "</g>", "</svg>", ""])


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", default="target/dist/quorate")
    parser.add_argument("--port", type=int, default=7101)
    parser.add_argument("--clients", type=int, default=8, help="of each node")
    parser.add_argument("--svg", type=pathlib.Path, help="write the chart of the median run to this file")
    parser.add_argument("--runs", type=int, default=1, help="each with a new cluster")
    parser.add_argument("--silent", action="store_true", help="stop the leader with SIGSTOP in place of SIGKILL")
    options = parser.parse_args()
    end = signal.SIGSTOP if options.silent else signal.SIGKILL
    program, pauses, charts = str(pathlib.Path(options.quorate).resolve()), [], {}
    for _ in range(options.runs):
        killed, moved, others = measure(program, options.port, options.clients, end)
        start, until = longest_pause(killed, others)
        pauses.append(until - start)
        if options.svg:
            charts[pauses[-1]] = draw(killed, moved, others)
        count = sum(client.value for client in (*moved, *others))
        print(
            f"{count:,} writes; clients of the other nodes waited for {until - start:.2f} s, and saw no error",
            flush=True,
        )
    if options.svg:
        options.svg.write_text(charts[statistics.median_high(pauses)])
    if options.runs > 1:
        print(f"median {statistics.median(pauses):.2f} s, longest {max(pauses):.2f} s")


if __name__ == "__main__":
    main()
