"""Bulk jobs on a node whose free memory is less than their replies. Counts the replies and errors of each job."""

import os
import pathlib
from typing import Any

from bulk_jobs import JOBS, PROGRESS, Job
from checks import Results, Spoiled
from clients import Caller
from deployed import Deployed, scenario
from harness import until

MEMORY_BYTES = 256 << 20
# With the jobs' data, 117 MiB, which a debug build can hold too. The values just fill a size class of the allocator.
FILLERS, FILLER_BYTES = 1380, 81_000
BUSY_KEY = "app:busy"
BUSY_SCRIPT = "redis.call('SET', KEYS[1], 1) for i = 1, ARGV[1] do redis.call('INCRBYFLOAT', KEYS[1], 0.1) end"
# In seconds of CPU time: the whole script, and the part that shows that it has started.
SCRIPT_CPU, STARTED_CPU = 0.4, 0.05


def measure(deployed: Deployed) -> Results:
    with deployed.connect() as other:
        other.pipeline([["SETRANGE", f"app:filler:{number}", FILLER_BYTES, "x"] for number in range(FILLERS)])
        rounds = script_rounds(deployed, other)
        for kind, job in JOBS.items():
            for situation, busy_rounds in (("in a slow commit", 0), ("during a script", rounds)):
                yield f"at a memory limit, {situation}: {kind}", run_job(deployed, job, other, busy_rounds)


def run_job(deployed: Deployed, job: Job, other: Caller, busy_rounds: int) -> dict[str, Any]:
    """The job has as many requests outstanding as it may, and reads no reply until they have run.

    With `busy_rounds`, another client's script holds the data, so the node cannot look up the sizes of the replies.
    """
    requests = job.encoded()
    with deployed.connect() as bulk:
        other("DEL", PROGRESS)
        if busy_rounds:
            start_script(deployed, other, busy_rounds)
        with deployed.stalled():
            if other.has_input(0):
                raise Spoiled("the script has ended too soon")
            deployed.submit(bulk, requests)
        other.post(["SET", BUSY_KEY, 1])
        told = other.told(2 if busy_rounds else 1)
        return job.outcome(bulk, other) | {"client": told}


def start_script(deployed: Deployed, client: Caller, rounds: int) -> None:
    """Returns while the script runs. Only the CPU time of an otherwise idle server shows that."""
    deployed.wait_until_idle()
    started = cpu_seconds(deployed) + STARTED_CPU
    client.post(["EVAL", BUSY_SCRIPT, 1, BUSY_KEY, rounds])
    until("the script to start", lambda: cpu_seconds(deployed) > started or client.has_input(0))


def script_rounds(deployed: Deployed, client: Caller) -> int:
    """Returns the rounds with which the script takes `SCRIPT_CPU` on this binary."""
    rounds, spent = 1000, 0.0
    while spent < SCRIPT_CPU / 2:
        rounds, before = rounds * 2, cpu_seconds(deployed)
        client("EVAL", BUSY_SCRIPT, 1, BUSY_KEY, rounds)
        spent = cpu_seconds(deployed) - before
    return int(rounds * SCRIPT_CPU / spent)


def cpu_seconds(deployed: Deployed) -> float:
    fields = pathlib.Path(f"/proc/{deployed.server.pid}/stat").read_text().rpartition(")")[2].split()
    user_ticks, system_ticks = map(int, fields[11:13])
    return (user_ticks + system_ticks) / os.sysconf("SC_CLK_TCK")


CHECK = scenario("memory-limit", measure, MEMORY_BYTES)
