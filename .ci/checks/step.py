"""A step of the gate or of the release check. `table.py` lists them."""

import dataclasses
import enum
import pathlib
import re

ROOT = pathlib.Path(__file__).resolve().parents[2]
# The steps in the foreground share this many slots.
SLOTS = 4


class Level(enum.IntEnum):
    """Each level also runs the steps of those before it."""

    GATE = 1
    ALL = 2
    RELEASE = 3


class Load(enum.Enum):
    """What may run beside a step."""

    # It mostly waits, and takes some of the slots.
    FOREGROUND = enum.auto()
    # It only computes, so it runs at the lowest priority. One runs at a time.
    BACKGROUND = enum.auto()
    # It measures time, or later steps depend on its speed.
    ALONE = enum.auto()


@dataclasses.dataclass(frozen=True)
class Step:
    """A command that passes with status 0.

    Status 77 means that the machine cannot run it, and its last line is the reason. A step that can run only in part
    prints a line `NOT RUN: CHECK: REASON` for each check that it leaves out.
    """

    name: str
    timeout: int
    # For `sh -c`, in the repository's root.
    command: str
    level: Level = Level.GATE
    load: Load = Load.FOREGROUND
    slots: int = 1
    # The steps that install or build what it uses. Those are *preparations*, and run only for the sake of others.
    needs: tuple[str, ...] = ()
    variables: dict[str, str] = dataclasses.field(default_factory=dict)
    needs_root: bool = False
    # Its failure ends the run.
    is_fatal: bool = False
    # A benchmark without a limit on speed.
    only_measures: bool = False
    # The lines of its output that the record keeps.
    summary_lines: int = 25
    # It runs again after a fix below one of these paths, or in the directory of its own suite.
    area: tuple[str, ...] = ()

    @property
    def command_line(self) -> str:
        return " ".join([*(f"{name}={value}" for name, value in self.variables.items()), self.command])

    def covers(self, path: str) -> bool:
        own = re.findall(r"\b(?:tests|benches)/[\w-]+/|\bfuzz/", self.command)[:1]
        return path.startswith((*own, *self.area))


def checks_of(steps: list[Step]) -> dict[str, Step]:
    """Returns the steps that are no preparations, by name."""
    earlier: set[str] = set()
    for step in steps:
        if step.name in earlier:
            raise SystemExit(f"two steps are named '{step.name}'")
        if unknown := set(step.needs) - earlier:
            raise SystemExit(f"step '{step.name}' needs {sorted(unknown)}: expected names of earlier steps")
        earlier.add(step.name)
    needed = {name for step in steps for name in step.needs}
    return {step.name: step for step in steps if step.name not in needed}
