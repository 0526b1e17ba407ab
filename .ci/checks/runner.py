"""Runs steps with their preparations, as far as their loads allow at the same time.

Invariant: a step has an outcome only if it ran to its end, after its preparations had passed in the same run.
"""

import dataclasses
import math
import os
import pathlib
import queue
import re
import signal
import subprocess
import threading
import time
from collections.abc import Callable

from step import ROOT, SLOTS, Load, Step

PASSED, FAILED, NOT_RUN, INCOMPLETE = "passed", "failed", "not run", "incomplete"
LOGS = ROOT / "target/ci"
CAUSE_LINES_MAX = 60
LINE_CHARS_MAX = 400


@dataclasses.dataclass
class Outcome:
    """One run of a step."""

    # PASSED, FAILED, NOT_RUN for status 77, or INCOMPLETE if it passed but left out some of its checks.
    result: str
    # The start, in UTC.
    date: str
    seconds: int
    # The end of the output, after its errors if it has failed.
    summary: list[str]
    # What could not run, and why.
    not_run: list[str]


@dataclasses.dataclass
class Runner:
    steps: list[Step]
    environment: dict[str, str]
    on_outcome: Callable[[Step, Outcome], None]
    # Says whether a step that is no preparation should start with this many seconds left.
    is_wanted: Callable[[Step, float], bool] = lambda *_: True
    # At this time of `time.monotonic`, running steps are stopped without an outcome.
    deadline: float = math.inf

    def __post_init__(self) -> None:
        self.outcomes: dict[str, Outcome] = {}
        self.waiting = list(self.steps)
        self.running: dict[str, tuple[Step, subprocess.Popen[bytes]]] = {}
        self.ended: queue.SimpleQueue[tuple[Step, int, str, int]] = queue.SimpleQueue()
        self.is_stopped = False

    def run(self) -> None:
        """SIGINT, SIGTERM and SIGHUP stop it."""
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            if signal.getsignal(number) != signal.SIG_IGN:
                signal.signal(number, lambda *_: self.stop())
        # The suites use modules from Debian's packages, so Debian's Python goes before that of a version manager.
        python = ROOT / "target/python/python3"
        for directory in (LOGS, python.parent):
            directory.mkdir(parents=True, exist_ok=True)
        python.unlink(missing_ok=True)
        python.symlink_to("/usr/bin/python3")
        self.environment["PATH"] = f"{python.parent}:{self.environment['PATH']}"
        try:
            while self.start_steps():
                self.finish(*self.ended.get())
        finally:
            self.stop()

    def stop(self) -> None:
        """Ends the running steps without an outcome, and starts no more."""
        self.is_stopped = True
        for _, process in list(self.running.values()):
            process.terminate()

    def time_left(self) -> float:
        return self.deadline - time.monotonic()

    def start_steps(self) -> bool:
        """Returns whether any step runs."""
        # A step that waits for a free slot is not overtaken, so one that needs all slots gets them.
        full: set[Load] = set()
        for step in list(self.waiting):
            if self.is_stopped or not self.is_needed(step) or any(map(self.is_lost, step.needs)):
                self.waiting.remove(step)
            elif all(name in self.outcomes for name in step.needs):
                if step.load not in full and self.fits(step):
                    self.start(step)
                else:
                    full.add(step.load)
        return bool(self.running)

    def is_needed(self, step: Step) -> bool:
        users = [other for other in self.steps if step.name in other.needs]
        if not users:
            return self.is_wanted(step, self.time_left())
        return any(user in self.waiting and self.is_needed(user) for user in users)

    def is_lost(self, preparation: str) -> bool:
        if outcome := self.outcomes.get(preparation):
            return outcome.result != PASSED
        return preparation not in self.running and all(step.name != preparation for step in self.waiting)

    def fits(self, step: Step) -> bool:
        running = [other for other, _ in self.running.values()]
        if Load.ALONE in (other.load for other in [step, *running]):
            return not running
        alike = [other for other in running if other.load == step.load]
        return not alike if step.load == Load.BACKGROUND else sum(other.slots for other in [step, *alike]) <= SLOTS

    def start(self, step: Step) -> None:
        """Starts a step under `timeout`, which passes signals on to the step's whole process group."""
        started, date = time.monotonic(), time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        print(f"{date[11:19]}  started: {step.name}", flush=True)
        command = ["timeout", "-k", "60", str(min(step.timeout, max(self.time_left(), 1)))]
        command += ["nice", "-n", "19"] if step.load == Load.BACKGROUND else []
        command += ["sudo", "-E"] if step.needs_root and os.geteuid() != 0 else []
        # Without `exec`, a signal would end the shell at once, and its command would clean up beside the next step.
        command += ["sh", "-c", step.command if "&&" in step.command else f"exec {step.command}"]
        with log_file(step).open("wb") as output:
            environment = self.environment | step.variables
            process = subprocess.Popen(
                command, cwd=ROOT, env=environment, stdin=subprocess.DEVNULL, stdout=output, stderr=output
            )
        self.waiting.remove(step)
        self.running[step.name] = step, process
        if self.is_stopped:
            process.terminate()

        def wait() -> None:
            status = process.wait()
            self.ended.put((step, status, date, round(time.monotonic() - started)))

        threading.Thread(target=wait).start()

    def finish(self, step: Step, status: int, date: str, seconds: int) -> None:
        del self.running[step.name]
        if self.is_stopped or (status != 0 and self.time_left() <= 0):
            print(f"{seconds:6} s  stopped without a result: {step.name}", flush=True)
            return
        result, summary, not_run = evaluate(status, log_file(step).read_text(errors="replace"), step.summary_lines)
        print(f"{seconds:6} s  {result}: {step.name}", flush=True)
        self.outcomes[step.name] = Outcome(result, date, seconds, summary, not_run)
        self.on_outcome(step, self.outcomes[step.name])
        if step.is_fatal and result == FAILED:
            self.stop()


def log_file(step: Step) -> pathlib.Path:
    return LOGS / (re.sub(r"\W", "-", step.name) + ".log")


def evaluate(status: int, output: str, lines_max: int) -> tuple[str, list[str], list[str]]:
    """Returns a step's result, its summary, and what it could not run."""
    lines = [line[:LINE_CHARS_MAX] for line in without_local_paths(output).splitlines() if line.strip()]
    summary = lines[-lines_max:]
    not_run = [line.removeprefix("NOT RUN: ") for line in lines if line.startswith("NOT RUN: ")]
    # Cargo prints a total for each test binary, and none for all of them.
    if totals := re.findall(r"^test result: \w+\. (\d+) passed; (\d+) failed; (\d+) ignored", output, re.MULTILINE):
        passed, failed, ignored = (sum(map(int, column)) for column in zip(*totals, strict=True))
        summary.append(f"all test binaries: {passed} passed, {failed} failed, {ignored} ignored")
    if status == 77:
        return NOT_RUN, summary, lines[-1:]
    if status != 0:
        causes = [line for line in lines[:-lines_max] if re.search("panicked at|^test .* FAILED$|^error", line)]
        slow = re.findall(r"^test (\S+) has been running for over", output, re.MULTILINE)
        hanging = [f"never finished: {test}" for test in slow if f"test {test} ... " not in output]
        ending = "timed out" if status == 124 else f"failed with status {status}"
        return FAILED, [*causes[:CAUSE_LINES_MAX], *hanging, *summary, ending], not_run
    return INCOMPLETE if not_run else PASSED, summary, not_run


def without_local_paths(output: str) -> str:
    output = re.sub(r"/\S*/registry/src/[^/\s]+/", "", output.replace(f"{ROOT}/", ""))
    for variable in ("QUORATE_CACHE", "HOME"):
        if directory := os.environ.get(variable, "").rstrip("/"):
            output = re.sub(rf"(?<![\w/]){re.escape(directory)}/", f"${variable}/", output)
    return output
