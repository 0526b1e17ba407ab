"""The gate. `.ci/run` describes it."""

import os
import sys
import time

import table
from runner import FAILED, Outcome, Runner, log_file
from step import Level, Step, checks_of


def print_output(step: Step, _: Outcome) -> None:
    print(f"\n=== {step.name}\n{log_file(step).read_text(errors='replace')}", flush=True)


def main(level: Level) -> int:
    started, steps = time.monotonic(), table.steps(level)
    checks = checks_of(steps)
    runner = Runner(steps, os.environ | table.variables(level), print_output)
    runner.run()
    outcomes = runner.outcomes

    print("\n=== durations; most steps ran in parallel")
    for name in sorted(outcomes, key=lambda name: -outcomes[name].seconds):
        print(f"{outcomes[name].seconds:5} s  {name}")
    print(f"{time.monotonic() - started:5.0f} s  total")
    skipped = [f"{name}: {line}" for name, outcome in outcomes.items() for line in outcome.not_run]
    if skipped:
        print("\n=== SKIPPED", *skipped, sep="\n")
    failed = [name for name, outcome in outcomes.items() if outcome.result == FAILED]
    for name in failed:
        print(f"\n=== FAILED: {name}", *outcomes[name].summary, sep="\n")
    if failed:
        print("\n=== FAILED", *failed, sep="\n")
    if missing := checks.keys() - outcomes.keys():
        print(f"\n{len(missing)} of {len(checks)} checks have no result")
    return 1 if failed or missing else 77 if skipped and level == Level.ALL else 0


if __name__ == "__main__":
    sys.exit(main(Level.ALL if sys.argv[1:] == ["--all"] else Level.GATE))
