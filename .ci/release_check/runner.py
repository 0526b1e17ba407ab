"""Runs checks and their preparations in the order of the plan, until a deadline.

Invariant: a result is recorded only if the step ran to its end, after its preparations succeeded in this run, and
none of its sources was seen to differ from the commit.
"""

import concurrent.futures
import os
import pathlib
import platform
import re
import shutil
import subprocess
import threading
import time

from plan import ROOT, Plan, Step, relative
from record import BENCHMARK, FAILED, INCOMPLETE, NOT_RUN, PASSED, Entry, Record
from sources import Sources, rule, selector

LOGS = ROOT / "target/release-check"
# As in `.ci/steps`.
PARALLEL_MAX = 4
SUMMARY_LINES_MAX = 25
# The results page quotes the output of benchmarks.
BENCHMARK_LINES_MAX = 400
SUMMARY_LINE_CHARS_MAX = 400
# A variable such as QUORATE_SEED would make a step test less, or something else, than its command says.
REMOVED_VARIABLES = re.compile(r"QUORATE(?!_CACHE$)|CHAOS_|SITES_|CARGO_(PROFILE|TARGET)_|RUSTFLAGS$|RELEASED$|TAGS$")


class Runner:
    """One run of `.ci/release`."""

    def __init__(self, plan: Plan, sources: Sources, record: Record, due: set[str], seconds: float) -> None:
        self.plan, self.sources, self.record, self.due = plan, sources, record, due
        self.deadline = time.monotonic() + seconds
        self.machine = describe_machine()
        # The results of this run, with those of preparations.
        self.results: dict[str, Entry] = {}
        self.changed: set[str] = set()
        self.processes: set[subprocess.Popen[bytes]] = set()
        self.is_stopped = False
        # Reentrant, because `stop` is also a signal handler.
        self.lock = threading.RLock()

    def run(self) -> None:
        with concurrent.futures.ThreadPoolExecutor(PARALLEL_MAX) as pool:
            background: list[concurrent.futures.Future[None]] = []
            try:
                for step in [*self.plan.calls, Step("wait")]:
                    if step.kind == "parallel":
                        running = [future for future in background if not future.done()]
                        if len(running) >= PARALLEL_MAX:
                            concurrent.futures.wait(running, return_when=concurrent.futures.FIRST_COMPLETED)
                        background.append(pool.submit(self.attempt, step))
                    elif step.kind == "wait":
                        while background:
                            background.pop().result()
                    else:
                        self.attempt(step)
                        if step.kind == "require" and self.result(step.name) == FAILED:
                            break
            finally:
                self.stop()

    def stop(self) -> None:
        """Ends the running steps without a result, and starts no more."""
        with self.lock:
            self.is_stopped = True
            for process in self.processes:
                process.terminate()

    def failed_preparations(self) -> list[str]:
        return [name for name in self.results if name not in self.plan.checks and self.result(name) != PASSED]

    def result(self, name: str) -> str | None:
        return self.results[name].result if name in self.results else None

    def time_left(self) -> float:
        return self.deadline - time.monotonic()

    def is_wanted(self, step: Step) -> bool:
        if step.kind == "retry":
            return self.result(step.name) == FAILED and self.time_left() >= step.timeout / 2
        if step.name in self.plan.checks:
            return self.can_finish(step) and all(self.result(name) == PASSED for name in step.needs)
        return any(step.name in check.needs and self.can_finish(check) for check in self.plan.checks.values())

    def can_finish(self, check: Step) -> bool:
        return check.name in self.due and self.time_left() >= expected_seconds(check, self.record)

    def has_changed(self, step: Step) -> bool:
        """Whether a check's sources have been edited. Undoing the edit does not help, as a build may contain it."""
        self.changed |= self.sources.changed()
        return step.name in self.plan.checks and any(map(selector(rule(step)), self.changed))

    def attempt(self, step: Step) -> None:
        """Runs a step if it is wanted, and records its result."""
        log = log_file(step)
        with self.lock:
            if self.is_stopped or not self.is_wanted(step) or self.has_changed(step):
                return
            started, date = time.monotonic(), time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
            print(f"{date[11:19]}  started: {step.name}", flush=True)
            process = start(step, min(step.timeout, max(self.time_left(), 1)), log)
            self.processes.add(process)
            if self.is_stopped:
                process.terminate()
        status = process.wait()
        seconds = round(time.monotonic() - started)
        lines_max = BENCHMARK_LINES_MAX if step.name.startswith(BENCHMARK) else SUMMARY_LINES_MAX
        result, summary, not_run = evaluate(status, log.read_text(errors="replace"), lines_max)
        with self.lock:
            self.processes.remove(process)
            if self.is_stopped or (status != 0 and self.time_left() <= 0):
                result = "stopped without a result"
            elif self.has_changed(step):
                result = "not recorded, as its sources have changed"
            else:
                if step.kind == "retry":
                    seconds += self.results[step.name].seconds
                entry = Entry(result, self.sources.commit, date, seconds, step.command, self.machine, summary, not_run)
                self.results[step.name] = entry
                if step.name in self.plan.checks:
                    self.record.add(step.name, entry)
            print(f"{seconds:6} s  {result}: {step.name}", flush=True)
            if result == FAILED:
                print(*summary, f"the whole output is in {relative(str(log))}\n", sep="\n", flush=True)


def expected_seconds(check: Step, record: Record) -> float:
    """A tenth more than the last complete run, or else half the timeout."""
    last = record.entries.get(check.name)
    return last.seconds * 1.1 if last and last.result in (PASSED, INCOMPLETE) else check.timeout / 2


def log_file(step: Step) -> pathlib.Path:
    return LOGS / (re.sub(r"\W", "-", step.name) + (".retry.log" if step.kind == "retry" else ".log"))


def start(step: Step, seconds: float, log: pathlib.Path) -> subprocess.Popen[bytes]:
    """Starts a step under `timeout`, which passes signals on to the step's whole process group."""
    inherited = {name: value for name, value in os.environ.items() if not REMOVED_VARIABLES.match(name)}
    with log.open("wb") as output:
        return subprocess.Popen(
            ["timeout", "-k", "60", str(seconds), *step.arguments],
            cwd=ROOT,
            env=inherited | step.environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
        )


def evaluate(status: int, output: str, lines_max: int) -> tuple[str, list[str], list[str]]:
    """Returns a step's result, its summary, and what it could not run."""
    lines = [line[:SUMMARY_LINE_CHARS_MAX] for line in without_local_paths(output).splitlines() if line.strip()]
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
        ending = "timed out" if status == 124 else f"failed with status {status}"
        return FAILED, [*causes[:SUMMARY_LINES_MAX], *summary, ending], not_run
    return INCOMPLETE if not_run else PASSED, summary, not_run


def without_local_paths(output: str) -> str:
    output = re.sub(r"/\S*/registry/src/[^/\s]+/", "", relative(output))
    for variable in ("QUORATE_CACHE", "HOME"):
        if directory := os.environ.get(variable, "").rstrip("/"):
            output = re.sub(rf"(?<![\w/]){re.escape(directory)}/", f"${variable}/", output)
    return output


def describe_machine() -> str:
    compiler = subprocess.getoutput("rustc --version") if shutil.which("rustc") else "no rustc"
    models = re.findall(r"^model name\s*: (.*)", pathlib.Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    cpu = models[0] if models else "unknown CPU"
    return f"{platform.machine()}, {cpu}, {len(os.sched_getaffinity(0))} cores, {compiler}"
