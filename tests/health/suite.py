"""Runs each scenario on Redis with Sentinel, and then on Quorate at both values of `roles`.

For a column of the matrix, matrix.py compares each application's gap with its gap on Redis. For any other cause,
Quorate must serve every producer that Redis serves. While any node can serve, it must also serve every producer that
chooses a node again.
"""

import argparse
import json
import os
import pathlib
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import Future, ThreadPoolExecutor

import matrix
from applications import PRODUCERS
from matrix import Outcome
from scenarios import COLUMNS, SCENARIOS, Scenario

NAMESPACES = ("unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
TRIAL = pathlib.Path(__file__).with_name("trial.py")
ROLES = ("any", "leader")


def required_producers(scenario: Scenario, redis: Outcome) -> list[str]:
    return [str(row) for row in PRODUCERS if str(row) not in redis.reasons or (scenario.can_serve and row.rediscovers)]


def summary(scenario: Scenario, outcome: Outcome) -> str:
    if scenario in COLUMNS:
        overrun = f"; the fault ran {outcome.overrun:.0f} s longer than intended" if outcome.overrun >= 1 else ""
        return f"median gap: {matrix.seconds(statistics.median(outcome.gaps.values()))} s{overrun}"
    if len(outcome.reasons) in (0, len(PRODUCERS)):
        return f"served during the fault: {'none' if outcome.reasons else 'all'}"
    return f"not served during the fault: {', '.join(label.removeprefix('producer ') for label in outcome.reasons)}"


def run_trial(logs: pathlib.Path, scenario: Scenario, variant: str, baseline: Future[Outcome] | None) -> Outcome:
    """`baseline` is the trial of Redis, if this is one of Quorate and Redis has the fault."""
    required = [] if scenario in COLUMNS else required_producers(scenario, baseline.result() if baseline else Outcome())
    directory, started = logs / f"{scenario.name}-{variant}", time.monotonic()
    command = [*NAMESPACES, sys.executable, TRIAL, directory, scenario.name, variant, *required]
    process = subprocess.run(command, capture_output=True, text=True, check=False)
    elapsed = time.monotonic() - started
    outcome = Outcome([process.stderr]) if process.returncode else Outcome(**json.loads(process.stdout))
    if baseline and scenario in COLUMNS:
        outcome.problems += matrix.failed_cells(scenario, outcome, baseline.result())

    heading = f"{'FAILED' if outcome.problems else 'ok':6} {scenario.name:20} {variant:6} {elapsed:3.0f} s"
    details = "".join(f"\n         {problem}" for problem in outcome.problems) or f"  {summary(scenario, outcome)}"
    print(f"{heading}{details}\n", end="", flush=True)
    return outcome


def run_trials(
    logs: pathlib.Path, scenarios: list[Scenario], roles: tuple[str, ...], jobs: int
) -> dict[tuple[str, str], Outcome]:
    """The keys are the scenario's name and the variant."""
    trials: dict[tuple[str, str], Future[Outcome]] = {}
    with ThreadPoolExecutor(jobs) as pool:
        # Redis is submitted first, so a trial never waits for one that cannot start.
        for scenario in scenarios:
            if scenario.redis_fault:
                trials[scenario.name, "redis"] = pool.submit(run_trial, logs, scenario, "redis", None)
        for scenario in scenarios:
            for variant in roles:
                baseline = trials.get((scenario.name, "redis"))
                trials[scenario.name, variant] = pool.submit(run_trial, logs, scenario, variant, baseline)
    return {key: trial.result() for key, trial in trials.items()}


def main() -> int:
    names = [scenario.name for scenario in SCENARIOS]
    parser = argparse.ArgumentParser(prog="tests/health/run")
    parser.add_argument("--work", type=pathlib.Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--roles", choices=ROLES, help="default: both")
    parser.add_argument("--jobs", type=int, default=4, help="sites that run at the same time")
    parser.add_argument("--list", action="store_true", help="print the names of the scenarios")
    parser.add_argument("scenarios", nargs="*")
    options = parser.parse_args()
    if unknown := set(options.scenarios) - set(names):
        parser.error(f"invalid scenario {', '.join(unknown)}: expected one of {', '.join(names)}")
    if options.list:
        print(*names, sep="\n")
        return 0
    if os.getpid() != 1:
        parser.error("start the suite with tests/health/run, which creates the namespaces")

    chosen = [scenario for scenario in SCENARIOS if scenario.name in (options.scenarios or names)]
    roles = (options.roles,) if options.roles else ROLES
    logs = pathlib.Path(tempfile.mkdtemp(prefix="logs-", dir=options.work))
    outcomes = run_trials(logs, [each for each in chosen if not each.is_exclusive], roles, options.jobs)
    outcomes |= run_trials(logs, [each for each in chosen if each.is_exclusive], roles, 1)

    if columns := [scenario for scenario in chosen if scenario in COLUMNS]:
        for variant in roles:
            cells = [(each, outcomes[each.name, variant], outcomes[each.name, "redis"]) for each in columns]
            print(f"\n{matrix.table(variant, cells)}")
    failed = [name for (name, _), outcome in outcomes.items() if outcome.problems]
    # The logs of Redis help to explain a failure of Quorate.
    for name, variant in outcomes:
        if name not in failed:
            shutil.rmtree(logs / f"{name}-{variant}")
    if failed:
        print(f"the logs are in {logs}")
    else:
        logs.rmdir()
    print(f"health: {len(outcomes) - len(failed)} passed, {len(failed)} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
