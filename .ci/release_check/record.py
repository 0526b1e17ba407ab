"""The record: the latest result of each check, by name. It is committed, so a fresh clone resumes from it."""

import dataclasses
import json

from plan import ROOT, Plan
from sources import RECORD, Sources, tolerated

PASSED, FAILED, NOT_RUN, INCOMPLETE = "passed", "failed", "not run", "incomplete"
# The states of a check that has no result for the current sources.
MISSING, OUTDATED = "missing", "outdated"
# The states of a pass that proves less: of a benchmark without a limit, and after a failure whose cause is unknown.
MEASURED, FLAKY = "measured", "flaky"

BENCHMARK = "benchmark: "
# The benchmarks that fail if they are too slow.
LIMITED = {BENCHMARK + name for name in ("each command", "Lua idioms", "HSTS during a snapshot")}


@dataclasses.dataclass
class Entry:
    """One run of a check."""

    # PASSED, FAILED, NOT_RUN for status 77, or INCOMPLETE if it passed but left out some of its checks.
    result: str
    commit: str
    # The start, in UTC.
    date: str
    seconds: int
    command: str
    machine: str
    # The end of the output.
    summary: list[str]
    # What could not run, and why.
    not_run: list[str]
    hash: str = ""
    # The hash without the files that `[kept]` in sources.toml allows to change.
    core_hash: str = ""
    # Earlier failures with the same hash, so that repeating a check does not hide that it is flaky. A
    # maintainer fills in the `cause` of a failure that needs no fix.
    failures: list[dict[str, object]] = dataclasses.field(default_factory=list)

    @property
    def is_flaky(self) -> bool:
        return self.result == PASSED and not all(failure.get("cause") for failure in self.failures)


class Record:
    """The record's file, and the state of each check for the given sources."""

    def __init__(self, plan: Plan, sources: Sources) -> None:
        self.file = ROOT / RECORD
        self.hashes = {name: sources.hash(check, plan.commands(check)) for name, check in plan.checks.items()}
        self.core_hashes = {
            name: sources.hash(check, plan.commands(check), tolerated(check)) for name, check in plan.checks.items()
        }
        stored = json.loads(self.file.read_text()) if self.file.exists() else {}
        self.entries = {name: Entry(**entry) for name, entry in stored.items()}

    def state(self, name: str) -> str:
        """The state of the check's current or kept result, or MISSING or OUTDATED."""
        if name not in self.entries:
            return MISSING
        if not self.is_exact(name) and not self.is_kept(name):
            return OUTDATED
        entry = self.entries[name]
        if entry.is_flaky:
            return FLAKY
        is_unlimited = name.startswith(BENCHMARK) and name not in LIMITED
        return MEASURED if entry.result == PASSED and is_unlimited else entry.result

    def is_exact(self, name: str) -> bool:
        """Whether the check has a result for exactly the current sources."""
        return name in self.entries and self.entries[name].hash == self.hashes[name]

    def is_kept(self, name: str) -> bool:
        """Whether a result for earlier sources still counts. Only a pass does, since any change may fix a failure."""
        if name not in self.entries or self.is_exact(name):
            return False
        entry = self.entries[name]
        return entry.result == PASSED and not entry.is_flaky and entry.core_hash == self.core_hashes[name]

    def add(self, name: str, entry: Entry) -> None:
        """Replaces a check's result, and writes the file atomically."""
        if self.is_exact(name):
            last = self.entries[name]
            failure = {"cause": "", "date": last.date, "command": last.command, "summary": last.summary}
            entry.failures = last.failures + ([failure] if last.result == FAILED else [])
        entry.hash, entry.core_hash = self.hashes[name], self.core_hashes[name]
        self.entries[name] = entry
        stored = {name: dataclasses.asdict(self.entries[name]) for name in self.hashes if name in self.entries}
        new = self.file.with_suffix(".new")
        new.write_text(json.dumps(stored, indent=1, ensure_ascii=False) + "\n")
        new.replace(self.file)
