"""One scenario on one site: before, during and after the fault. suite.py runs it in namespaces of its own.

    trial.py DIRECTORY SCENARIO redis|any|leader [PRODUCER…]

The named producers must be served during the fault of a cause. The result is an `Outcome`, as one line of JSON.
"""

import contextlib
import dataclasses
import json
import pathlib
import sys
import time
import traceback
from collections.abc import Callable, Iterator

import balancer
from applications import LINK_DOWN, NODE_MONITOR, PRODUCERS, ROWS, Applications, Row
from harness import UNAVAILABLE, Client, Failed, Servers, until
from matrix import Outcome, longest_gap
from scenarios import COLUMNS, SCENARIOS, Scenario
from systems import QuorateSystem, RedisSystem
from witness import Witness

Check = Callable[[], Iterator[str]]
# For conditions that take a few seconds on a quiet machine.
SETTLE_TIMEOUT = 60
# How long producers get with Redis. If that is too short, Quorate has fewer to serve, and nothing fails.
REDIS_TIMEOUT = 25
POLL_INTERVAL = 0.5
# A producer counts as served after this many consecutive successes.
SUCCESSES_MIN = 3


def remaining(check: Check, timeout: float = SETTLE_TIMEOUT) -> list[str]:
    """Waits until there is no problem. Returns those that are left after the timeout."""
    deadline = time.monotonic() + timeout
    while True:
        try:
            found = list(check())
        except UNAVAILABLE as error:
            found = [repr(error)]
        if not found or time.monotonic() > deadline:
            return found
        time.sleep(POLL_INTERVAL)


def require(phase: str, check: Check) -> None:
    if found := remaining(check, 2 * SETTLE_TIMEOUT):
        raise Failed(f"{phase}: {'; '.join(found)}")


class Trial:
    """The course of a trial, and the checks of Quorate's replies. Subclasses check the applications."""

    rows: list[Row]

    def __init__(self, servers: Servers, scenario: Scenario, variant: str, outcome: Outcome):
        self.servers, self.scenario, self.outcome, self.is_redis = servers, scenario, outcome, variant == "redis"
        self.system = RedisSystem(servers, scenario) if self.is_redis else QuorateSystem(servers, scenario, variant)
        self.site = self.system.site
        self.fault = contextlib.contextmanager(scenario.redis_fault if self.is_redis else scenario.fault)
        self.remembering: Client | None = None

    def run(self) -> None:
        require("before the fault", self.system.unhealthy)
        balancer.start(self.servers, self.site.hosts)
        require("before the fault", self.unbalanced)
        self.applications = Applications(self.servers, self.site.hosts, self.rows)
        self.prepare()
        if self.is_redis:
            self.exercise()
            return
        with self.site.first.client() as self.early_connection, contextlib.ExitStack() as watches:
            watches.enter_context(self.system.watching(self.system.wrong_lookups, self.outcome.problems))
            if not self.scenario.cause and not self.scenario.is_shared:
                watches.enter_context(self.system.watching(self.system.disturbed_bystander(), self.outcome.problems))
            self.exercise()
        if self.remembering:
            self.expect("after the fault", lambda: self.system.kept_open(self.remembering), 0)
        self.servers.check()

    def prepare(self) -> None:
        """Waits until all applications are served."""
        raise NotImplementedError

    def exercise(self) -> None:
        """Injects the fault, and waits for the recovery."""
        raise NotImplementedError

    def expect(self, phase: str, check: Check, timeout: float = SETTLE_TIMEOUT) -> None:
        self.outcome.problems += [f"{phase}: {problem}" for problem in remaining(check, timeout)]

    def watching_roles(self) -> contextlib.AbstractContextManager[None]:
        if self.is_redis or not self.scenario.is_shared:
            return contextlib.nullcontext()
        return self.system.watching(self.system.changed_role(), self.outcome.problems)

    def expect_replies(self, timeout: float) -> None:
        self.expect("during the fault", lambda: self.system.wrong_replies(self.early_connection), timeout)
        self.remembering = self.system.remember_replica()

    def expect_recovery(self) -> None:
        require("after the fault", self.system.unhealthy)
        self.expect("after the fault", self.unbalanced)

    def unbalanced(self) -> Iterator[str]:
        if (passing := balancer.passing()) != (masters := {host.name for host in self.system.masters()}):
            yield f"HAProxy uses {sorted(passing)}, expected {sorted(masters)}"


class CauseTrial(Trial):
    """Checks which producers are served while /readyz fails. Durations are not compared."""

    rows = PRODUCERS

    def __init__(self, servers: Servers, scenario: Scenario, variant: str, outcome: Outcome, required: list[Row]):
        super().__init__(servers, scenario, variant, outcome)
        self.required = required

    def prepare(self) -> None:
        require("before the fault", self.served_from_now(PRODUCERS))

    def exercise(self) -> None:
        with self.watching_roles(), self.fault(self.site):
            if not self.is_redis:
                require("the fault", self.system.wrong_cause)
            started = time.monotonic()
            if self.is_redis:
                # Without a replica, the master already rejects writes.
                remaining(self.served_from_now(PRODUCERS), REDIS_TIMEOUT if self.scenario.can_serve else 0)
            else:
                self.expect_replies(self.scenario.grace_period + SETTLE_TIMEOUT)
                self.expect("during the fault", self.served_from_now(self.required))
                time.sleep(max(0, started + self.scenario.duration - time.monotonic()))
                self.expect("during the fault", lambda: self.system.wrong_replies(self.early_connection))
            self.outcome.reasons = {str(row): why for row, why in self.unserved(started).items()}
        if not self.is_redis and not self.scenario.is_permanent:
            self.expect_recovery()
            self.expect("after the fault", self.served_from_now(PRODUCERS))

    def unserved(self, since: float) -> dict[Row, str]:
        """The producers that are not served at present, each with the reason."""
        return {
            row: self.applications.explain(row, results)
            for row, results in self.applications.results(since).items()
            if [result.error for result in results[-SUCCESSES_MIN:]] != [None] * SUCCESSES_MIN
        }

    def served_from_now(self, rows: list[Row]) -> Check:
        since = time.monotonic()
        return lambda: (f"{row} is not served: {why}" for row, why in self.unserved(since).items() if row in rows)


class ColumnTrial(Trial):
    """Measures the gap of each application. suite.py compares the gaps."""

    rows = ROWS

    def prepare(self) -> None:
        self.witness = Witness(self.servers, self.site.hosts, self.applications)
        started = time.monotonic()
        require("before the fault", lambda: (self.describe(row, started) for row in self.stalled(started)))
        # A worker that is between two commands, or a cache that is empty, would notice a fault by itself.
        self.witness.pause()
        require("before the fault", self.witness.busy_consumers)
        # A request in flight would meet the fault on one system by chance, and not on the other.
        until("a pause between requests", self.applications.is_between_requests)

    def exercise(self) -> None:
        started = time.monotonic()
        try:
            with self.watching_roles(), self.fault(self.site):
                self.endure(started + self.scenario.duration)
        except Failed as error:
            self.outcome.problems.append(str(error))
        self.witness.resume(avoided=None)
        if self.is_redis:
            remaining(self.system.unhealthy)
        else:
            self.expect_recovery()
        recovered = time.monotonic()
        remaining(lambda: (str(row) for row in self.stalled(recovered) if not self.applications.has_exited(row)))
        self.measure(started, recovered)
        if self.scenario.is_harmless and not self.is_redis:
            self.expect("during the fault", lambda: self.failed_requests(started), 0)

    def endure(self, end: float) -> None:
        scenario, started = self.scenario, time.monotonic()
        self.witness.resume(avoided=self.site.first if scenario.duration and scenario.can_serve else None)
        if scenario.cause and not self.is_redis:
            self.expect_replies(end - time.monotonic())
            self.expect("during the fault", lambda: self.missing_alert(started), end - time.monotonic())
        time.sleep(max(0, end - time.monotonic()))

    def stalled(self, since: float) -> list[Row]:
        return [row for row, times in self.witness.progress(since).items() if not times]

    def describe(self, row: Row, since: float) -> str:
        return f"{row} makes no progress: {self.applications.explain(row, self.applications.results(since)[row])}"

    def measure(self, started: float, recovered: float) -> None:
        self.outcome.overrun = self.site.overrun
        results = self.applications.results(started)
        for row, times in self.witness.progress(started).items():
            start, end = longest_gap(times, started, recovered)
            self.outcome.gaps[str(row)] = end - start
            during = [result for result in results[row] if start <= result.time <= end]
            self.outcome.reasons[str(row)] = self.applications.explain(row, during)

    def missing_alert(self, since: float) -> Iterator[str]:
        results = self.applications.results(since)[NODE_MONITOR]
        if all(result.item != LINK_DOWN for result in results):
            yield f"the monitor does not report the link as down: {self.applications.explain(NODE_MONITOR, results)}"

    def failed_requests(self, since: float) -> Iterator[str]:
        for row, results in self.applications.results(since).items():
            if row != NODE_MONITOR and (errors := [result.error for result in results if result.error]):
                yield f"{row} has {len(errors)} failed requests: {errors[0]}"


def main(directory: str, name: str, variant: str, *required: str) -> None:
    scenario, outcome = next(scenario for scenario in SCENARIOS if scenario.name == name), Outcome()
    with Servers(pathlib.Path(directory)) as servers:
        try:
            if scenario in COLUMNS:
                ColumnTrial(servers, scenario, variant, outcome).run()
            else:
                CauseTrial(servers, scenario, variant, outcome, [Row(*label.split()) for label in required]).run()
        except Failed as error:
            outcome.problems.append(str(error))
        except UNAVAILABLE:
            outcome.problems.append(traceback.format_exc())
        print(json.dumps(dataclasses.asdict(outcome)))


if __name__ == "__main__":
    main(*sys.argv[1:])
