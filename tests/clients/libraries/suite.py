"""Client libraries, each in the ways that it has, while the leader is killed under them and comes back.

Four clusters, one after the other: one for clients that know the address of one node (`roles any`), one for those that
ask several nodes or Sentinels, and are to find one master (`roles leader`), and two for Redis Cluster clients, with one
master and with `cluster-all-masters`. Those get one seed address, and must recover while the killed leader stays down.
All programs run at the same time. Each puts numbers into a set, and prints those that were acknowledged. It has to go on
by itself, and every node to have them all. The clusters run in the production profile.
"""

import argparse
import os
import pathlib
import re
import signal
import subprocess
import sys
import tempfile
import time

import outages
from harness import Failed, Node, Servers, until
from harness.production import RESTART_DELAY, SENTINEL_OFFSET, ProductionCluster
from harness.users import LOGIN
from libraries import WAYS, Library, compare, libraries

# What a program does before the first death, and again after each, in numbers put in.
ROUNDS = 20
KILLS = 2
# The ways that share a cluster, and the settings of its nodes.
SETUPS = [
    (["one"], ["roles=any"]),
    (["several", "sentinels"], ["roles=leader"]),
    (["cluster"], ["roles=leader", "cluster-enabled=yes"]),
    (["masters"], ["roles=leader", "cluster-enabled=yes", "cluster-all-masters=yes"]),
]


class Program:
    """One library in one of its ways, as a process."""

    def __init__(self, library: Library, way: str, nodes: list[str], work: pathlib.Path):
        self.library, self.way = library, way
        self.name = f"{library.name}, {WAYS[way]}"
        stem = re.sub(r"\W+", "-", self.name.lower())
        self.key = f"app:{stem}"
        # From each death until it had gone on, in seconds.
        self.delays: list[float] = []
        self.said, self.errors = work / f"{stem}.out", work / f"{stem}.err"
        with open(self.said, "w") as said, open(self.errors, "w") as errors:
            self.process = subprocess.Popen(
                [*library.program, way, self.key, *nodes],
                stdin=subprocess.DEVNULL,
                stdout=said,
                stderr=errors,
                env=os.environ | LOGIN,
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


def make_leader(cluster: ProductionCluster, node: Node):
    def leads() -> bool:
        if all(each.api("/v1/node")["leader"] == node.number for each in cluster):
            return True
        node.api("/v1/leader/transfer", "POST", {"to": node.number})
        return False

    until(f"{node.name} to lead", leads, retry=(OSError,))


def attempt(cluster: ProductionCluster, programs: list[Program], nodes: list[int], stays_down: bool) -> dict[str, str]:
    """Kills leaders under the programs; why each that failed did."""
    failed = go_on(programs, 0)
    for node in (cluster[number] for number in nodes):
        make_leader(cluster, node)
        # A node forgets its denials at a restart.
        cluster.deployment.check_no_denials()
        node.stop(signal.SIGKILL)
        killed = time.monotonic()
        if not stays_down:
            time.sleep(RESTART_DELAY)
            node.start()
        failed |= go_on([program for program in programs if program.name not in failed], killed)
        if stays_down:
            node.start()
        cluster.wait_until_ready()
    for program in programs:
        program.end()
    for program in programs:
        expected = {b"%d" % number for number in range(1, program.acknowledged() + 1)}
        for node in cluster:
            with node.client() as client:
                lost = expected - set(client("SMEMBERS", program.key))
            if lost:
                failed[program.name] = f"acknowledged, and not on {node.name}: {sorted(map(int, lost))[:5]}"
    cluster.deployment.check_no_denials()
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
    for number, (ways, settings) in enumerate(SETUPS):
        is_cluster_mode = "cluster-enabled=yes" in settings
        if not {None: not is_cluster_mode, "cluster": is_cluster_mode}.get(args.way, args.way in ways):
            continue
        with tempfile.TemporaryDirectory(dir=args.work) as data, Servers(data) as servers:
            cluster = ProductionCluster(servers, args.quorate, args.base_port + 10 * number, *settings)
            nodes = [f"127.0.0.1:{node.port}" for node in cluster]
            told = {
                "one": nodes[:1],
                "several": nodes,
                "cluster": nodes[:1],
                "masters": nodes[:1],
                "sentinels": [f"127.0.0.1:{node.port + SENTINEL_OFFSET}" for node in cluster],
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
