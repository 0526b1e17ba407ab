"""Client libraries, each in the ways that it has, while the leader is killed under them and comes back.

Four clusters, one after the other: one for clients that know the address of one node (`roles any`), one for those that
ask several nodes or Sentinels, and are to find one master (`roles leader`), and two for Redis Cluster clients, with one
master and with `cluster-all-masters`. Those get one seed address, and must recover while the killed leader stays down.
All programs run at the same time. Each puts numbers into a set, and prints those that were acknowledged. It has to go on
by itself, and every node to have them all.
"""

import argparse
import contextlib
import os
import pathlib
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

import outages
from dev import DevCluster
from harness import Failed, call, until
from libraries import WAYS, Library, compare, libraries

# What a program does before the first death, and again after each, in numbers put in.
ROUNDS = 20
KILLS = 2
# The ways that share a cluster, and the flags of its nodes.
SETUPS = [
    (["one"], ["--roles", "any"]),
    (["several", "sentinels"], ["--roles", "leader"]),
    (["cluster"], ["--roles", "leader", "--cluster-enabled", "yes"]),
    (["masters"], ["--roles", "leader", "--cluster-enabled", "yes", "--cluster-all-masters", "yes"]),
]


class Program:
    """One library in one of its ways, as a process."""

    def __init__(self, library: Library, way: str, nodes: list[str], work: pathlib.Path):
        self.library, self.way = library, way
        self.name = f"{library.name}, {WAYS[way]}"
        self.key = re.sub(r"\W+", "-", self.name.lower())
        # From each death until it had gone on, in seconds.
        self.delays: list[float] = []
        self.said, self.errors = work / f"{self.key}.out", work / f"{self.key}.err"
        with open(self.said, "w") as said, open(self.errors, "w") as errors:
            self.process = subprocess.Popen(
                [*library.program, way, self.key, *nodes], stdin=subprocess.DEVNULL, stdout=said, stderr=errors
            )

    def acknowledged(self) -> int:
        """The last number, for they come one after the other. Some libraries tell of their troubles between them."""
        with open(self.said, "rb") as said:
            said.seek(max(0, self.said.stat().st_size - 4096))
            lines = said.read().split(b"\n")[:-1]
        return next((int(line) for line in reversed(lines) if line.isdigit()), 0)

    def told(self) -> str:
        delays = ", ".join(f"{delay:.1f}" for delay in self.delays)
        return f"{self.acknowledged()} numbers; {ROUNDS} more came within {delays} s of each death"

    def end(self):
        self.process.kill()
        self.process.wait()


def make_leader(cluster: DevCluster, node: int):
    def leads() -> bool:
        if cluster.leader(1, 2, 3) == node:
            return True
        cluster.ask(node % 3 + 1, "/v1/leader/transfer", {"to": node})
        return False

    until(f"node {node} to lead", leads)


@contextlib.contextmanager
def without_restarts(cluster: DevCluster) -> Iterator[None]:
    """Pauses `quorate dev`, so that a killed node stays down."""
    cluster.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        cluster.process.send_signal(signal.SIGCONT)


def attempt(cluster: DevCluster, programs: list[Program], nodes: list[int], stays_down: bool) -> dict[str, str]:
    """Kills leaders under the programs; why each that failed did."""
    failed = go_on(programs, 0)
    for node in nodes:
        make_leader(cluster, node)
        killed = cluster.process_of(node)
        with without_restarts(cluster) if stays_down else contextlib.nullcontext():
            os.kill(killed, signal.SIGKILL)
            failed |= go_on([program for program in programs if program.name not in failed], time.monotonic())
        until(f"node {node} to restart", lambda node=node, killed=killed: cluster.process_of(node) != killed)
        until("all nodes to be ready", cluster.are_ready)
    for program in programs:
        program.end()
    for program in programs:
        expected = {b"%d" % number for number in range(1, program.acknowledged() + 1)}
        for port in cluster.ports:
            if lost := expected - set(call(port, "SMEMBERS", program.key)):
                failed[program.name] = f"acknowledged, and not on port {port}: {sorted(map(int, lost))[:5]}"
    return failed


def go_on(programs: list[Program], killed: float) -> dict[str, str]:
    """Waits until each has put in more numbers; why each that has not did not."""
    waiting = {program: program.acknowledged() + ROUNDS for program in programs}
    failed: dict[str, str] = {}

    def all_did() -> bool:
        for program, wanted in list(waiting.items()):
            ended = program.process.poll()
            if ended is not None:
                failed[program.name] = f"it ended with {ended}"
            elif program.acknowledged() < wanted:
                continue
            elif killed:
                program.delays.append(time.monotonic() - killed)
            del waiting[program]
        return not waiting

    try:
        until("more acknowledged writes", all_did)
    except Failed as error:
        failed |= {program.name: str(error) for program in waiting}
    return failed


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--quorate", type=pathlib.Path, required=True)
    parser.add_argument("--work", type=pathlib.Path, required=True)
    parser.add_argument("--redis-rs", type=pathlib.Path, required=True)
    parser.add_argument("--go-redis", type=pathlib.Path, required=True)
    parser.add_argument("--base-port", type=int, required=True)
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--outages", action="store_true", help="run the scenarios of outages.py instead")
    mode.add_argument("--way", choices=WAYS, help="run only this way's cluster; cluster mode runs only then")
    parser.add_argument("libraries", nargs="*")
    args = parser.parse_args()
    found = libraries(args.work, args.redis_rs, args.go_redis)
    known = {library.name for library in found}
    if unknown := set(args.libraries) - known:
        parser.error(f"no such library: {', '.join(unknown)}; there are: {', '.join(sorted(known))}")
    found = [library for library in found if library.name in (args.libraries or known)]
    if args.outages:
        return outages.run(args.quorate, found, args.work, args.base_port)
    failed: dict[str, str] = {}
    count = 0
    for number, (ways, flags) in enumerate(SETUPS):
        is_cluster_mode = "--cluster-enabled" in flags
        if not {None: not is_cluster_mode, "cluster": is_cluster_mode}.get(args.way, args.way in ways):
            continue
        with (
            tempfile.TemporaryDirectory(dir=args.work) as data,
            DevCluster(args.quorate, pathlib.Path(data) / ways[0], args.base_port + 10 * number, *flags) as cluster,
        ):
            nodes = [f"127.0.0.1:{port}" for port in cluster.ports]
            told = {
                "one": nodes[:1],
                "several": nodes,
                "cluster": nodes[:1],
                "masters": nodes[:1],
                "sentinels": [f"127.0.0.1:{port + 2000}" for port in cluster.ports],
            }
            programs = [
                Program(library, way, told[way], args.work) for library in found for way in library.ways if way in ways
            ]
            try:
                # A client that knows one address has its node killed; the others have to look for the next one each time.
                victims = [1] * KILLS if "one" in ways else list(range(1, KILLS + 1))
                failed |= attempt(cluster, programs, victims, stays_down=is_cluster_mode)
            finally:
                for program in programs:
                    program.end()
            count += len(programs)
            for program in programs:
                errors = program.errors.read_text().splitlines()
                if why := failed.get(program.name):
                    print(f"FAILED {program.name}: {why}", *errors[-20:], sep="\n    ", flush=True)
                else:
                    print(f"ok     {program.name}: {program.told()}, {len(errors)} lines of errors", flush=True)
    for library in found:
        print(library.row())
    if wrong := compare(found):
        print(*wrong, sep="\n")
    print(f"libraries: {count - len(failed)} passed, {len(failed)} failed", flush=True)
    return 1 if failed or wrong else 0


if __name__ == "__main__":
    sys.exit(main())
