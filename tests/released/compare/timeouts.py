"""Clients that give up on a write to a disturbed follower, and then write a newer value through the leader.

A single Redis has no counterpart, because no other node accepts the newer value.
"""

import contextlib
import functools
import subprocess
import time
from collections.abc import Callable, Iterator
from typing import Any

from checks import SPOILED_RUNS_MAX, Spoiled
from clients import ABSENCE_TIMEOUT, Caller, Kind
from disturbances import RELAY_OFFSET, Stage, paused, scenario, sleep_until
from harness import UNAVAILABLE, call, until

VALUES = {"small": b"x", "large": b"x" * 300_000}
CLOSE_LATENESS_MAX, END_LATENESS_MAX = 0.1, 0.3
NEWER = b"newer"
# Disturbs the follower within its block, and yields this many connections to it.
Disturbance = Callable[[Stage, int], contextlib.AbstractContextManager[list[Caller]]]


def pool(stage: Stage, count: int) -> list[Caller]:
    callers = [Caller(stage.near.port) for _ in range(count)]
    for caller in callers:
        caller("INCR", "connected")
    return callers


@contextlib.contextmanager
def restart(stage: Stage, count: int) -> Iterator[list[Caller]]:
    """A relay forwards nothing while its lock is held. That prolongs the start, as a large data set would."""
    stage.near.stop()
    with stage.relays[stage.near.number].lock, stage.relays[stage.others[0].number].lock:
        stage.near.start()
        yield [until("the port to open", lambda: Caller(stage.near.port), retry=UNAVAILABLE) for _ in range(count)]


@contextlib.contextmanager
def freeze(stage: Stage, count: int) -> Iterator[list[Caller]]:
    callers = pool(stage, count)
    with paused(stage.near):
        yield callers


@contextlib.contextmanager
def partition(stage: Stage, count: int) -> Iterator[list[Caller]]:
    """Packets are lost, so a write waits in the follower's socket. The leader still reaches the other follower."""
    callers = pool(stage, count)
    ports = [node.ports.peer + RELAY_OFFSET for node in (stage.near, stage.others[0])]
    rule = ["INPUT", "-p", "tcp", "-m", "multiport", "--ports", ",".join(map(str, ports)), "-j", "DROP"]
    subprocess.run(["iptables", "--wait", "--append", *rule], check=True)
    yield callers
    subprocess.run(["iptables", "--wait", "--delete", *rule], check=True)


# The duration of each disturbance, the timeouts of its clients, both in seconds, and their value.
ROUNDS: dict[Disturbance, list[tuple[float, list[float], str]]] = {
    # A node holds requests only in its first 3 s, so the short timeouts get short starts, whose timing varies.
    restart: 3 * [(0.5, [0.05, 0.1], "small")] + [(2.3, [0.5, 1, 2], "small"), (0.8, [0.5], "large")],
    # `short-pause` has a freeze that is too short to drop a write.
    freeze: [(1.7, [0.05, 0.1, 0.5, 1], "small"), (2.3, [2], "small"), (1.7, [0.5], "large")],
    # TCP resends the large write after about 1.5 s, while its connection is still open.
    partition: [(2.3, [0.05, 0.1, 0.5, 1, 2], "small"), (1.1, [0.5], "large")],
}


def run_rounds(disturbance: Disturbance, stage: Stage, _: list[Kind]) -> dict[str, Any]:
    stage.start(has_relays=True)
    leader, names = stage.others[0], {}
    for number, (duration, timeouts, size) in enumerate(ROUNDS[disturbance]):
        for attempt in range(SPOILED_RUNS_MAX):
            keys = {f"{number}:{attempt}:{timeout}": timeout for timeout in timeouts}
            with Caller(leader.port) as fallback, disturbance(stage, len(keys)) as callers:
                is_on_time = abandon_writes(callers, fallback, keys, VALUES[size], duration)
            until("a write to succeed", lambda: call(stage.near.port, "INCR", "recovered"), retry=UNAVAILABLE)
            if stage.cluster.leader() is not leader:
                raise Spoiled("the leader has changed by itself")
            if is_on_time:
                names |= {key: f"{size} write, {timeout} s" for key, timeout in keys.items()}
                break
        else:
            raise Spoiled(f"the clients were late in each disturbance of {duration} s")
    time.sleep(ABSENCE_TIMEOUT)
    replaced = {name for key, name in names.items() if call(leader.port, "GET", key) != NEWER}
    return {name: "abandoned value" if name in replaced else "newer value" for name in names.values()}


def abandon_writes(
    callers: list[Caller], fallback: Caller, timeouts: dict[str, float], value: bytes, duration: float
) -> bool:
    """`timeouts` has a key for each caller. Returns whether all newer values were acknowledged on schedule."""
    for key, caller in zip(timeouts, callers, strict=True):
        caller.post(["SET", key, value])
    start, is_on_time = time.monotonic(), True
    for (key, timeout), caller in zip(timeouts.items(), callers, strict=True):
        sleep_until(start + timeout)
        caller.close()
        is_on_time &= time.monotonic() < start + timeout + CLOSE_LATENESS_MAX
        fallback.post(["SET", key, NEWER])
    is_on_time &= fallback.told(len(callers)) == "success"
    sleep_until(start + duration)
    return is_on_time and time.monotonic() < start + duration + END_LATENESS_MAX


CHECKS = [
    scenario(f"timeouts in a {disturbance.__name__}", functools.partial(run_rounds, disturbance), [])
    for disturbance in ROUNDS
]
