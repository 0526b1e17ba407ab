"""The record of a release check. It is committed, so a fresh clone resumes from it.

A release is one *pass* over one commit, the *candidate*. Later commits are *fixes*, and each repeats some of the steps.

Invariant: a failure leaves the record only with a named cause, and only when the version changes.
"""

import dataclasses
import json

import history
from runner import FAILED, INCOMPLETE, PASSED, Outcome
from step import ROOT, Level, Step

# The states of a check without a result in this pass, and of one that must run again after a fix.
MISSING, OUTDATED = "missing", "outdated"
# The state of a passed benchmark that has no limit.
MEASURED = "measured"

# Formats, feature levels, and the logic of replication and storage. A fix in these makes a new candidate.
FOUNDATIONS = (
    *(f"crates/{crate}/src/" for crate in ("raft", "raft-types", "storage", "machine")),
    *(f"crates/engine/src/{layer}/" for layer in ("replication", "requests", "apply", "cluster", "membership")),
    "crates/engine/src/parts/replication",
    "crates/commands/src/levels.rs",
    "crates/commands/src/state/format",
    "crates/keyspace/src/format",
    "crates/archive/src/format",
)


@dataclasses.dataclass
class Entry(Outcome):
    """The latest run of a check."""

    commit: str
    command: str
    machine: str


@dataclasses.dataclass
class Failure:
    step: str
    # A maintainer fills it in: the commit that has fixed the failure, or what else has caused it.
    cause: str
    commit: str
    date: str
    machine: str
    summary: list[str]


@dataclasses.dataclass
class Record:
    version: str = ""
    candidate: str = ""
    # The candidate, or its latest fix.
    commit: str = ""
    failures: list[Failure] = dataclasses.field(default_factory=list)
    # Those of earlier passes stay for their durations.
    entries: dict[str, Entry] = dataclasses.field(default_factory=dict)

    @staticmethod
    def load() -> "Record":
        file = ROOT / history.RECORD
        record = Record(**json.loads(file.read_text())) if file.exists() else Record()
        record.failures = [Failure(**failure) for failure in record.failures]
        record.entries = {name: Entry(**entry) for name, entry in record.entries.items()}
        return record

    def save(self) -> None:
        new = (ROOT / history.RECORD).with_suffix(".new")
        new.write_text(json.dumps(dataclasses.asdict(self), indent=1, ensure_ascii=False) + "\n")
        new.replace(ROOT / history.RECORD)

    def advance(self, commit: str, is_new_candidate: bool) -> str | None:
        """Moves on to a commit. If that becomes the candidate, returns why."""
        if self.version != history.version():
            self.version, self.failures = history.version(), self.unexplained()
            why = f"it is the first of version {self.version}"
        elif is_new_candidate:
            why = "it was requested"
        elif not history.is_ancestor(self.candidate, commit):
            why = f"it does not follow {self.candidate[:8]}"
        else:
            changed = (path for path in history.changes(self.candidate, commit) if path.startswith(FOUNDATIONS))
            why = next((f"{path} has changed" for path in changed), None)
        self.candidate, self.commit = commit if why else self.candidate, commit
        return why

    def unexplained(self) -> list[Failure]:
        return [failure for failure in self.failures if not failure.cause.strip()]

    def state(self, check: Step) -> str:
        entry = self.entries.get(check.name)
        if not entry or not history.is_ancestor(entry.commit, self.commit):
            return MISSING
        if not history.is_ancestor(self.candidate, entry.commit):
            return MISSING
        if check.level == Level.GATE or entry.result == FAILED:
            is_outdated = bool(history.differing(entry.commit, self.commit))
        else:
            is_outdated = any(map(check.covers, history.changes(entry.commit, self.commit)))
        if is_outdated:
            return OUTDATED
        return MEASURED if entry.result == PASSED and check.only_measures else entry.result

    def expected_seconds(self, check: Step) -> float:
        """A tenth more than the last complete run, or else half the timeout."""
        last = self.entries.get(check.name)
        is_complete = last and last.result in (PASSED, INCOMPLETE)
        return min(last.seconds * 1.1, check.timeout) if is_complete else check.timeout / 2

    def add(self, step: Step, outcome: Outcome, machine: str) -> None:
        fields = dataclasses.asdict(outcome)
        self.entries[step.name] = Entry(**fields, commit=self.commit, command=step.command_line, machine=machine)
        if outcome.result == FAILED:
            self.failures.append(Failure(step.name, "", self.commit, outcome.date, machine, outcome.summary))
