#!/usr/bin/env python3
"""CPU time per call of every command on one Quorate node, compared with Redis, at sizes a factor of ten apart.

Every command and subcommand in the node's COMMAND reply needs a shape (see shapes.py), or a reason in `UNMEASURED`.
The reference is Redis 8.2 with an append-only file, which has the same encodings of small values. Valkey 9 runs the
commands that it lacks. tests/real-servers installs both.

Calls are pipelined, 1,000 at a time. The node and the reference take turns for three samples of 10 ms of CPU time, and
the result is the pair with the median ratio. Shapes that miss a target get twelve more pairs at the end. The
node's time excludes the thread that fills new log segments with zeros, which is reported separately. Redis never
rewrites its file.

It exits with 1 if a shape is missing or fails, or on a missed target that accepted.py does not list.
"""

import argparse
import pathlib
import re
import resource
import subprocess
import sys
from collections.abc import Iterator

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / name) for name in ("benches", "tests")]
import data_scenes
import server_scenes
from accepted import ACCEPTED_RATIOS
from harness import ErrorReply, Failed, call, until
from results import Result, new_misses, report
from runner import Runner
from servers import Testbed, rounded
from shapes import Scene, Shape, commands_in
from stage import Server, Stage

SCENES = data_scenes.SCENES + server_scenes.SCENES
SAMPLES = 3
EXTRA_ROUNDS = 4
CHECK_SIZE = 10
COMMON_FLAGS = ("--enable-debug-command", "local")
DATABASES = "256"
FAILURES = (Failed, ErrorReply, OSError)

# Scenes, each with some of its shapes.
Selection = list[tuple[Scene, list[Shape]]]


class Contenders:
    """Starts each server when it is first needed, on ports from `port`."""

    def __init__(self, testbed: Testbed, quorate: str, port: int):
        self.testbed, self.quorate, self.port = testbed, quorate, port
        self.started: dict[tuple[str, bool], Server] = {}
        # MIGRATE needs somewhere to send its key.
        self.target_port = testbed.redis(port, program=installed("redis-8.2")).port

    def get(self, name: str, is_cluster: bool = False) -> Server:
        if (name, is_cluster) not in self.started:
            port = self.port + 1 + 3 * len(self.started)
            flags = [*COMMON_FLAGS, "--cluster-enabled", "yes" if is_cluster else "no"]
            pid = self.start_node(port, flags) if name == "Quorate" else self.start_redis(name, port, flags, is_cluster)
            self.started[name, is_cluster] = Server(name, port, pid)
        return self.started[name, is_cluster]

    def start_node(self, port: int, flags: list[str]) -> int:
        node = self.testbed.cluster(self.quorate, port, *flags, size=1, name=f"node-{port}").leader()

        def has_all_features() -> bool:
            status = node.api("/v1/cluster")
            return bool(status["feature_level"] == status["nodes"]["1"]["report"]["feature_level"])

        until("the newest feature level", has_all_features)
        call(port, "CONFIG", "SET", "databases", DATABASES)
        return node.pid

    def start_redis(self, name: str, port: int, flags: list[str], is_cluster: bool) -> int:
        aof = ["--appendonly", "yes", "--auto-aof-rewrite-percentage", "0"]
        redis = self.testbed.redis(port, *flags, *aof, "--databases", DATABASES, program=installed(name))
        if is_cluster:
            call(port, "CLUSTER", "ADDSLOTSRANGE", 0, 16383)
            until("Redis to serve its slots", lambda: b"cluster_state:ok" in call(port, "CLUSTER", "INFO"))
        return redis.pid


def installed(name: str) -> str:
    return subprocess.check_output([ROOT / "tests/real-servers", name], text=True).strip()


def title(scene: Scene, shape: Shape) -> str:
    return f"{scene.name}: {shape.name}"


def coverage_problems(node: Server) -> list[str]:
    listed = {entry[0].decode() for command in node.control("COMMAND") for entry in command[9] or [command]}
    shaped = {name for scene in SCENES for shape in scene.shapes for name in commands_in(shape.calls)}
    excused = server_scenes.UNMEASURED.keys()
    return [
        *(f"{name} has no shape" for name in sorted(listed - shaped - excused)),
        *(f"{name} is listed as unmeasured, but is unknown or has a shape" for name in excused - (listed - shaped)),
    ]


def run_shape(ours: Stage, theirs: Stage, shape: Shape, result: Result | None) -> None:
    with Runner(ours, shape, shape.calls) as node, Runner(theirs, shape, shape.stand_in or shape.calls) as reference:
        if result:
            our_errors, their_errors = ours.errors(), theirs.errors()
            for _ in range(SAMPLES):
                result.add(ours.scope.n, node.sample(), reference.sample())
            node.verify_samples(our_errors)
            reference.verify_samples(their_errors)


def run_shapes(ours: Stage, theirs: Stage, shapes: list[Shape], results: dict[str, Result] | None) -> Iterator[str]:
    for shape in shapes:
        name = title(ours.scene, shape)
        try:
            run_shape(ours, theirs, shape, None if results is None else results.setdefault(name, Result(name)))
        except FAILURES as error:
            ours.is_altered = theirs.is_altered = True
            yield f"{name}, with n = {ours.scope.n}: {error}"


def run(contenders: Contenders, selection: Selection, results: dict[str, Result] | None) -> list[str]:
    """Adds samples to `results`, or without them only verifies the shapes. Returns the failures."""
    problems: list[str] = []
    for scene, shapes in selection:
        node, reference = (contenders.get(name, scene.is_cluster) for name in ("Quorate", scene.reference))
        if results is not None:
            print(f"measuring {len(shapes)} of: {scene.name}", file=sys.stderr)
        for n in [CHECK_SIZE] if results is None else scene.sizes:
            port = contenders.target_port
            try:
                with Stage(node, scene, n, port) as ours, Stage(reference, scene, n, port) as theirs:
                    problems += run_shapes(ours, theirs, shapes, results)
            except FAILURES as error:
                contenders.testbed.check()
                problems.append(f"{scene.name}, with n = {n}: {error}")
    return problems


def select(titles: set[str]) -> Selection:
    selection = [(scene, [shape for shape in scene.shapes if title(scene, shape) in titles]) for scene in SCENES]
    return [(scene, shapes) for scene, shapes in selection if shapes]


def measure(contenders: Contenders, selection: Selection, lists_all: bool) -> list[str]:
    """Prints the report, and returns the failures."""
    results: dict[str, Result] = {}
    problems = run(contenders, selection, results)
    results = {name: result for name, result in results.items() if result.ours}
    if not results:
        return problems
    # Selected once: to stop as soon as a shape passes would favour those near a limit.
    outliers = select({name for name, result in results.items() if result.is_outlier()})
    for _ in range(EXTRA_ROUNDS):
        problems += run(contenders, outliers, results)
    text = report(list(results.values()), lists_all)
    clock = contenders.get("Quorate").clock
    per_kilobyte = rounded(clock.excluded_seconds() * 1e9 / clock.excluded_bytes())
    print(f"{text}\n\nNot included: {per_kilobyte} µs per kB of new log segments, to fill them with zeros.\n")
    for name, reason in server_scenes.UNMEASURED.items():
        print(f"Not measured: {name.upper()} {reason}.")
    return [*problems, *new_misses(list(results.values()))]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", default="target/dist/quorate", metavar="BINARY")
    parser.add_argument("--only", default="", metavar="REGEX", help="list the shapes whose `scene: calls` matches")
    parser.add_argument("--all", action="store_true", help="list every shape, not only those that miss a target")
    parser.add_argument("--check", action="store_true", help="only verify that every command has a working shape")
    parser.add_argument("--port", type=int, default=19001, help="the first of 20 ports")
    options = parser.parse_args()
    titles = {title(scene, shape) for scene in SCENES for shape in scene.shapes}
    if not (selection := select({name for name in titles if re.search(options.only, name)})):
        parser.error(f"no shape matches {options.only!r}")
    # Scenes have up to 1,000 clients on each of two servers.
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    with Testbed() as testbed:
        contenders = Contenders(testbed, options.quorate, options.port)
        problems = coverage_problems(contenders.get("Quorate"))
        problems += [f"{name} is an accepted miss, but not a shape" for name in ACCEPTED_RATIOS.keys() - titles]
        if options.check:
            problems += run(contenders, selection, None)
        else:
            problems += measure(contenders, selection, options.all or bool(options.only))
    if problems:
        sys.exit("\n".join(dict.fromkeys(problems)))
    if options.check:
        print(f"every command has a shape, and {sum(len(shapes) for _, shapes in selection)} shapes work")


main()
