"""Checks: the units that the suite runs, repeats and verifies one by one."""

import ctypes
import functools
import multiprocessing
import os
import pathlib
import subprocess
import sys
from collections.abc import Callable, Iterable
from multiprocessing.connection import Connection
from typing import Any

from differences import ABSENT
from harness import Failed

# A name, the result of the release, and the result of the binary under test.
Probe = tuple[str, Any, Any]
# The results of one server, by the names of the probes.
Results = Iterable[tuple[str, Any]]
SPOILED_RUNS_MAX = 5
CLONE_NEWNS, CLONE_NEWNET = 0x20000, 0x40000000


class Spoiled(Exception):
    """The machine was too busy to set up the intended situation, so the run says nothing about the server."""


class Check:
    """Runs a release and the binary under test together. `on_redis` is missing if Redis has no such behaviour."""

    def __init__(
        self,
        name: str,
        probes: Callable[[pathlib.Path, pathlib.Path], Iterable[Probe]],
        on_redis: Callable[[], Results] | None = None,
        depends_on_timing: bool = False,
    ):
        self.name, self.run, self.on_redis, self.depends_on_timing = name, probes, on_redis, depends_on_timing
        self.known: dict[object, Any] = {}

    def probes(self, release: pathlib.Path, subject: pathlib.Path, attempt: int) -> list[Probe]:
        """Only a new `attempt` repeats a run."""
        if (key := (release, subject, attempt)) not in self.known:
            self.known[key] = list(self.run(release, subject))
        return self.known[key]

    def redis_results(self, attempt: int) -> Results:
        if (key := ("redis", attempt)) not in self.known:
            self.known[key] = isolated([self.on_redis])[0] if self.on_redis else []
        return self.known[key]


class Scenario(Check):
    """Observes each binary on a host of its own. Both run at the same time, and so under the same load."""

    depends_on_timing = True

    def __init__(
        self,
        name: str,
        observe: Callable[[pathlib.Path], Results],
        on_redis: Callable[[], Results] | None = None,
        pair: Callable[[dict[str, Any], dict[str, Any]], Iterable[Probe]] | None = None,
    ):
        self.name, self.observe, self.on_redis, self.pair = name, observe, on_redis, pair or pair_by_name
        self.known = {}

    def probes(self, release: pathlib.Path, subject: pathlib.Path, attempt: int) -> list[Probe]:
        # With its role, so that a binary that is compared with itself runs twice.
        keys = [(release, "release", attempt), (subject, "subject", attempt)]
        missing = [key for key in keys if key not in self.known]
        runs = isolated([functools.partial(self.observe, binary) for binary, *_ in missing])
        self.known.update(zip(missing, runs, strict=True))
        return list(self.pair(*(dict(self.known[key]) for key in keys)))


def pair_by_name(old: dict[str, Any], new: dict[str, Any]) -> Iterable[Probe]:
    return [(name, old.get(name, ABSENT), new.get(name, ABSENT)) for name in old | new]


def isolated(observers: list[Callable[[], Iterable[Any]]]) -> list[list[Any]]:
    """Runs the observers concurrently, each in a process with its own network and mounts."""
    context, running = multiprocessing.get_context("fork"), []
    for observe in observers:
        receiver, sender = context.Pipe(duplex=False)
        process = context.Process(target=observe_on_own_host, args=(observe, sender), daemon=True)
        process.start()
        sender.close()
        running.append((process, receiver))
    try:
        return [receiver.recv() for _, receiver in running]
    except EOFError:
        raise Failed("a server could not be observed; the cause is above") from None
    finally:
        for process, receiver in running:
            receiver.close()
            process.terminate()
            process.join()


def observe_on_own_host(observe: Callable[[], Iterable[Any]], sender: Connection) -> None:
    for _ in range(SPOILED_RUNS_MAX):
        if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS | CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), f"cannot create namespaces: {os.strerror(ctypes.get_errno())}")
        subprocess.run("mount --make-rprivate / && ip link set lo up", shell=True, check=True)
        try:
            return sender.send(list(observe()))
        except Spoiled as error:
            print(f"  repeating a run: {error}", file=sys.stderr, flush=True)
    raise Failed(f"the machine is too busy: {SPOILED_RUNS_MAX} runs in a row were spoiled")
