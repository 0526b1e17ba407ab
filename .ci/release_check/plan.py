"""The steps of the release check, read from `.ci/run --list`."""

import dataclasses
import itertools
import os
import pathlib
import shlex
import subprocess

ROOT = pathlib.Path(__file__).resolve().parents[2]

# These differ between machines or shells, so they are no part of a step's identity.
LOCAL_VARIABLES = ("PATH", "PWD", "OLDPWD", "SHLVL", "_", "RUST_TEST_THREADS")


@dataclasses.dataclass
class Step:
    """A call of `require`, `check`, `parallel`, `retry` or `wait`, which `.ci/steps` describes."""

    kind: str
    name: str = ""
    timeout: int = 0
    arguments: list[str] = dataclasses.field(default_factory=list)
    environment: dict[str, str] = dataclasses.field(default_factory=dict)
    needs: list[str] = dataclasses.field(default_factory=list)

    @property
    def command(self) -> str:
        """The command line with its variables. It is the same for every user and checkout."""
        variables = [item for item in sorted(self.environment.items()) if item[0] not in LOCAL_VARIABLES]
        arguments = self.arguments[2:] if self.arguments[:2] == ["sudo", "-E"] else self.arguments
        words = [f"{name}={shlex.quote(relative(value))}" for name, value in variables]
        return " ".join([*words, shlex.join(map(relative, arguments))])


class Plan:
    """All calls in their order. A step that another one needs is a preparation; the others are the checks."""

    def __init__(self) -> None:
        self.calls = read_calls()
        steps = [step for step in self.calls if step.kind not in ("wait", "retry")]
        earlier: set[str] = set()
        for step in steps:
            if step.name in earlier:
                raise SystemExit(f".ci/run has two steps named '{step.name}'")
            if unknown := set(step.needs) - earlier:
                raise SystemExit(f"step '{step.name}' needs {sorted(unknown)}: expected names of earlier steps")
            earlier.add(step.name)
        needed = {name for step in steps for name in step.needs}
        self.checks = {step.name: step for step in steps if step.name not in needed}

    def commands(self, check: Step) -> list[str]:
        """The commands that decide a check's result: its own, its retry, and its preparations."""
        return [step.command for step in self.calls if step.name in (check.name, *check.needs)]


def relative(text: str) -> str:
    """Removes the checkout's location from the paths in a text."""
    return text.replace(f"{ROOT}/", "")


def read_calls() -> list[Step]:
    # With an empty environment, every variable in the list is one that `.ci/run` has set.
    listed = subprocess.check_output([ROOT / ".ci/run", "--list"], env={"PATH": os.environ["PATH"]}, text=True)
    fields = iter(listed.split("\0")[:-1])
    calls, needs = [], []
    for kind in fields:
        arguments = list(itertools.islice(fields, int(next(fields))))
        environment = dict(variable.split("=", 1) for variable in itertools.takewhile(bool, fields))
        if kind == "needs":
            needs = arguments
        elif kind == "wait":
            calls.append(Step(kind))
        else:
            name, timeout, *command = arguments
            calls.append(Step(kind, name, int(timeout), command, environment, needs))
    return calls
