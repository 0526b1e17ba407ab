#!/usr/bin/env python3
"""Resident memory of one node and of Redis, after a load and after heavy churn.

    benches/memory/resident.py [--quorate target/dist/quorate] [--megabytes 600 6000] [--activedefrag REDIS] [--port 29301]

Each server runs alone, with its defaults, and receives the same commands from `redis-cli --pipe`:

    load   keys with 200-byte values, one per 300 bytes of --megabytes; measured 20 s later
    churn  overwrites with smaller and with larger values, deletions and new keys; measured a minute later

Redis is the redis-server in PATH, without persistence and without `activedefrag`, which Debian's build lacks.
`--activedefrag` adds a run with that setting, of a binary that has it. Resident memory is VmRSS, and the peak is VmHWM.
Prints a Markdown table. Needs three ports, memory of three times the largest size, and five times that size in TMPDIR.
"""

import argparse
import pathlib
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / directory) for directory in ("benches", "tests", "tests/memory")]
from harness import call
from load import NUMBER, Batch
from servers import Testbed, table

BATCH_KEYS = 1000
# About what Redis needs for one key of the load.
KEY_BYTES = 300


@dataclass
class Result:
    """Sizes are in bytes."""

    after_load: int
    after_churn: int
    peak: int
    used_memory: int
    keys: int


def names(prefix: str, count: int) -> list[str]:
    return [f"{prefix}:{NUMBER}:{index:08}" for index in range(count)]


def load(batches: int) -> Iterator[bytes]:
    batch = Batch(("SET", name, b"x" * 200) for name in names("transfer", BATCH_KEYS))
    return map(batch.numbered, range(batches))


def churn(batches: int) -> Iterator[bytes]:
    """Five passes over the keys, with 1.6 commands per key in all. The data ends at about its former size."""
    rng = random.Random(1)
    loaded, new = names("transfer", BATCH_KEYS), names("received", BATCH_KEYS * 3 // 10)
    kept = rng.sample(loaded, BATCH_KEYS * 7 // 10)
    for commands in (
        [("SET", name, b"x" * rng.randrange(50, 150)) for name in rng.sample(loaded, BATCH_KEYS // 2)],
        [("DEL", name) for name in sorted(set(loaded) - set(kept))],
        [("SET", name, b"x" * rng.randrange(250, 350)) for name in new],
        [("SET", name, b"x" * rng.randrange(350, 600)) for name in rng.sample(kept + new, BATCH_KEYS * 3 // 10)],
        [("DEL", name) for name in rng.sample(kept + new, BATCH_KEYS // 5)],
    ):
        yield from map(Batch(commands).numbered, rng.sample(range(batches), batches))


def pipe(port: int, requests: Iterator[bytes]) -> None:
    """Sends the requests, and exits if one fails."""
    command = ["redis-cli", "-p", str(port), "--pipe", "--pipe-timeout", "300"]
    with tempfile.TemporaryFile("w+") as output:
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output, stderr=output) as process:
            process.stdin.writelines(requests)
        if process.returncode:
            output.seek(0)
            sys.exit(f"redis-cli --pipe failed on port {port}:\n{output.read(1000)}")


def status_bytes(pid: int, field: str) -> int:
    return int(pathlib.Path(f"/proc/{pid}/status").read_text().split(f"\n{field}:")[1].split()[0]) << 10


def measure(server: str, batches: int, options: argparse.Namespace) -> Result:
    port = options.port
    with Testbed() as servers:
        if server == "Quorate":
            servers.cluster(options.quorate, port, size=1).leader()
        elif server == "Redis":
            servers.redis(port)
        else:
            servers.redis(port, "--activedefrag", "yes", program=options.activedefrag)
        (pid,) = (process.pid for process in servers.processes)
        resident = []
        for phase, seconds in ((load, options.wait / 3), (churn, options.wait)):
            start = time.monotonic()
            pipe(port, phase(batches))
            print(f"{server}: {phase.__name__} took {time.monotonic() - start:.0f} s", file=sys.stderr)
            time.sleep(seconds)
            servers.check()
            resident.append(status_bytes(pid, "VmRSS"))
        used = int(call(port, "INFO", "memory").split(b"used_memory:")[1].split()[0])
        return Result(*resident, status_bytes(pid, "VmHWM"), used, call(port, "DBSIZE"))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", default="target/dist/quorate", metavar="BINARY")
    parser.add_argument("--megabytes", type=int, nargs="+", default=[600, 6000])
    parser.add_argument("--activedefrag", metavar="REDIS", help="a redis-server built with its bundled jemalloc")
    parser.add_argument("--wait", type=float, default=60, help="seconds after the churn; a third of it after the load")
    parser.add_argument("--port", type=int, default=29301)
    options = parser.parse_args()
    quantities = {
        "after the load": "after_load",
        "after the churn": "after_churn",
        "peak": "peak",
        "`used_memory` after the churn": "used_memory",
    }
    rivals = ["Redis", "Redis, activedefrag"] if options.activedefrag else ["Redis"]
    rows = []
    for megabytes in options.megabytes:
        batches = max(1, megabytes * 10**6 // KEY_BYTES // BATCH_KEYS)
        results = {server: measure(server, batches, options) for server in ("Quorate", *rivals)}
        if len({result.keys for result in results.values()}) != 1:
            sys.exit(f"the servers end with different numbers of keys: {results}")
        for title, field in quantities.items():
            ours, *others = (getattr(result, field) for result in results.values())
            cells = [cell for theirs in others for cell in (f"{theirs >> 20:,}", f"{ours / theirs:.2f}")]
            rows.append([f"{batches * BATCH_KEYS:,}", title, f"{ours >> 20:,}", *cells])
    print(table(["keys", "MiB", "Quorate", *(cell for server in rivals for cell in (server, "ratio"))], rows))


main()
