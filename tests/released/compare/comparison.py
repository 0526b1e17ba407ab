"""Compares a binary with the last release, and checks the reasons for the differences."""

import collections
import pathlib
import time
from typing import NamedTuple

import commands
import configuration
import disturbances
import doctor
import eviction
import frequencies
import host
import mixed_interactive
import mixed_memory
import mixed_tracking
import operations
import power_cut
import resources
import scripts
import timeouts
from checks import Check
from differences import Difference, differences, result_at
from reasons import Reason

CHECKS = [
    commands.CHECK,
    scripts.CHECK,
    operations.CHECK,
    configuration.CHECK,
    host.CHECK,
    frequencies.CHECK,
    resources.CHECK,
    doctor.CHECK,
    mixed_interactive.CHECK,
    mixed_memory.CHECK,
    mixed_tracking.CHECK,
    *disturbances.CHECKS,
    *timeouts.CHECKS,
    power_cut.CHECK,
    eviction.CHECK,
]


class Verdict(NamedTuple):
    """The reason for a difference, or the objections to the reasons that claim it."""

    reason: Reason | None
    objections: list[str]


def select(parts: list[str]) -> list[Check]:
    return [check for check in CHECKS if {check.name, check.name.split("/")[0]} & set(parts)]


class Comparison(NamedTuple):
    release: pathlib.Path
    subject: pathlib.Path
    reasons: list[Reason]

    def run(self, checks: list[Check]) -> dict[Difference, Verdict]:
        found = {}
        for check in checks:
            start, verdicts = time.monotonic(), self.confirmed(check)
            count = len(check.probes(self.release, self.subject, 0))
            print(
                f"{check.name}: {count} probes, {len(verdicts)} differences, "
                f"{len(unexplained(verdicts))} without a reason, {time.monotonic() - start:.0f} s",
                flush=True,
            )
            found |= verdicts
        return found

    def confirmed(self, check: Check) -> dict[Difference, Verdict]:
        """If the check depends on timing, a difference without a reason counts once two of three runs have it."""
        runs = [self.judge(check, 0)]
        if not check.depends_on_timing or not unexplained(runs[0]):
            return runs[0]
        runs.append(self.judge(check, 1))
        if unexplained(runs[0]) != unexplained(runs[1]):
            runs.append(self.judge(check, 2))
        counts = collections.Counter(difference for run in runs for difference in unexplained(run))
        found = {}
        for difference, verdict in (item for run in runs for item in run.items()):
            if bool(verdict.reason) != (counts[difference] >= 2):
                found[difference] = verdict
            elif not verdict.reason:
                print(f"  only in one of three runs: {difference}", flush=True)
        return found

    def judge(self, check: Check, attempt: int) -> dict[Difference, Verdict]:
        probes = check.probes(self.release, self.subject, attempt)
        found = (difference for probe in probes for difference in differences(*probe))
        return {difference: self.verdict(difference, check, attempt) for difference in found}

    def verdict(self, difference: Difference, check: Check, attempt: int) -> Verdict:
        def result_of_redis() -> str:
            return result_at(difference.name, check.redis_results(attempt))

        objections = []
        for reason in (reason for reason in self.reasons if reason.covers(difference)):
            if not (objection := reason.objection(difference, result_of_redis)):
                return Verdict(reason, [])
            objections.append(f"not {reason.kind}: {objection}")
        return Verdict(None, objections)


def unexplained(verdicts: dict[Difference, Verdict]) -> set[Difference]:
    return {difference for difference, verdict in verdicts.items() if not verdict.reason}
