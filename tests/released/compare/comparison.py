"""Compares a binary with a release, and checks the reasons for the differences."""

import collections
import functools
import pathlib
import subprocess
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
from reasons import REDIS, Reason, numbers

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


@functools.cache
def binary_of(version: str) -> pathlib.Path:
    build = pathlib.Path(__file__).parents[1] / "build"
    return pathlib.Path(subprocess.check_output([build, version], text=True).strip()).resolve()


def select(parts: list[str]) -> list[Check]:
    return [check for check in CHECKS if {check.name, check.name.split("/")[0]} & set(parts)]


def releases_needed(version: str, checks: list[Check], reasons: list[Reason]) -> set[str]:
    """Returns the release itself, and the earlier ones that check its reasons in these checks."""
    restored = (reason for reason in reasons if reason.part and version in reason.releases)
    return {version} | {reason.as_in for reason in restored if set(select([reason.part])) & set(checks)}


class Comparison(NamedTuple):
    version: str
    subject: pathlib.Path
    reasons: list[Reason]

    def run(self, checks: list[Check]) -> dict[Difference, Verdict]:
        found = {}
        for check in checks:
            if numbers(self.version) < numbers(check.since):
                print(f"{self.version}, {check.name}: compared only with {check.since} and later", flush=True)
                continue
            start, verdicts = time.monotonic(), self.confirmed(check)
            count = len(check.probes(binary_of(self.version), self.subject, 0))
            print(
                f"{self.version}, {check.name}: {count} probes, {len(verdicts)} differences, "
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
        probes = check.probes(binary_of(self.version), self.subject, attempt)
        found = (difference for probe in probes for difference in differences(*probe))
        return {difference: self.verdict(difference, check, attempt) for difference in found}

    def verdict(self, difference: Difference, check: Check, attempt: int) -> Verdict:
        def result_of(witness: str) -> str:
            if witness == REDIS:
                return result_at(difference.name, check.redis_results(attempt))
            probes = check.probes(binary_of(witness), self.subject, attempt)
            return result_at(difference.name, [(name, old) for name, old, _ in probes])

        objections = []
        for reason in (reason for reason in self.reasons if reason.covers(self.version, difference)):
            if not (objection := reason.objection(difference, result_of)):
                return Verdict(reason, [])
            objections.append(f"not {reason.kind}: {objection}")
        return Verdict(None, objections)


def unexplained(verdicts: dict[Difference, Verdict]) -> set[Difference]:
    return {difference for difference, verdict in verdicts.items() if not verdict.reason}
