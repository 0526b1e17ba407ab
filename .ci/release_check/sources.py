"""The files that each step depends on, as `.ci/sources.toml` lists them, and their hash."""

import functools
import hashlib
import itertools
import re
import subprocess
import tomllib
from collections.abc import Callable, Sequence

from manifests import linked_crates, parser_crate
from plan import ROOT, Step

RECORD, PAGE, README = ".ci/record.json", "docs/results.md", "README.md"
# Files that are made from the results. No step depends on them, or each result would outdate itself.
OUTPUTS = (RECORD, PAGE, "docs/failover.svg")
# The same holds for these parts of the README.
GENERATED = re.compile(r"<!-- generated: (\w+) -->.*?<!-- end: \1 -->", re.DOTALL)
RULES = tomllib.loads((ROOT / ".ci/sources.toml").read_text())

Patterns = tuple[str, ...]


class Sources:
    """The files of the commit that is checked out when the run starts."""

    def __init__(self) -> None:
        self.commit = git("rev-parse", "HEAD").strip()
        entries = (entry.split("\t", 1) for entry in paths("ls-tree", "-r", self.commit))
        self.objects = {path: mode_and_id for mode_and_id, path in entries}
        self.objects[README] = readme_digest(git("show", f"{self.commit}:{README}"))
        self.digests: dict[tuple[Patterns, Patterns], str] = {}

    def hash(self, step: Step, commands: list[str], without: Patterns = ()) -> str:
        """Identifies these commands and the step's files, apart from those that `without` selects."""
        key = (rule(step), without)
        if key not in self.digests:
            files = itertools.filterfalse(selector(without), filter(selector(rule(step)), self.objects))
            self.digests[key] = digest([f"{self.objects[path]} {path}" for path in files])
        return digest([self.digests[key], *commands])

    def changed(self) -> set[str]:
        """The tracked files that now differ from the commit."""
        changed = set(paths("diff", "--name-only", "--no-renames", self.commit)) - set(OUTPUTS)
        if (ROOT / README).exists() and readme_digest((ROOT / README).read_text()) == self.objects[README]:
            changed.discard(README)
        return changed

    def untracked(self) -> set[str]:
        return set(paths("ls-files", "--others", "--exclude-standard", "--exclude=__pycache__")) - set(OUTPUTS)


def rule(step: Step) -> Patterns:
    """The patterns of a step's files. Without a key in `[commands]`, they select all files."""
    line = " ".join(step.arguments)
    patterns = next((patterns for key, patterns in RULES["commands"].items() if key in line), ["*"])
    if fuzzer := re.search(r"fuzz/run (\S+) \d", line):
        return tuple(pattern.replace("{parser}", parser_crate(fuzzer[1])) for pattern in patterns)
    return tuple(patterns)


def tolerated(step: Step) -> Patterns:
    """The patterns of the files that may change while a step keeps its passed result."""
    return next((tuple(patterns) for key, patterns in RULES["kept"].items() if step.name.startswith(key)), ())


@functools.cache
def selector(patterns: Patterns) -> Callable[[str], bool]:
    selects = compile_patterns(patterns)
    return lambda path: path not in OUTPUTS and selects(path)


def compile_patterns(patterns: Sequence[str]) -> Callable[[str], bool]:
    def matcher(pattern: str) -> Callable[[str], object]:
        if pattern.startswith("@"):
            return compile_patterns(RULES["sets"][pattern[1:]])
        kind, _, crate = pattern.partition(":")
        if kind in ("links", "test-links"):
            return compile_patterns([*linked_crates(crate, for_tests=kind == "test-links"), "!@unlinked", "@build"])
        end = "" if pattern.endswith("/") else "(/|$)"
        return re.compile(re.escape(pattern).replace(r"\*\*/", "(.+/)?").replace(r"\*", "[^/]*") + end).match

    tests = [(matcher(pattern.removeprefix("!")), not pattern.startswith("!")) for pattern in reversed(patterns)]
    return lambda path: next((includes for matches, includes in tests if matches(path)), False)


def readme_digest(text: str) -> str:
    return digest([GENERATED.sub("", text)])


def digest(lines: list[str]) -> str:
    return hashlib.sha256("\0".join(lines).encode()).hexdigest()


def git(*arguments: str) -> str:
    return subprocess.check_output(["git", "--no-optional-locks", *arguments], cwd=ROOT, text=True)


def paths(command: str, *arguments: str) -> list[str]:
    return git(command, "-z", *arguments).split("\0")[:-1]
