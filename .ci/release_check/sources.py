"""The files that each step depends on, as `.ci/sources.toml` lists them, and their hash."""

import functools
import hashlib
import re
import subprocess
import tomllib
from collections.abc import Callable

from plan import ROOT, Step

RECORD, PAGE, README = ".ci/record.json", "docs/results.md", "README.md"
# Files that are made from the results. No step depends on them, or each result would outdate itself.
OUTPUTS = (RECORD, PAGE, "docs/failover.svg")
# The same holds for this part of the README.
SUMMARY = re.compile(r"(?<=<!-- generated: summary -->\n).*?(?=<!-- end: summary -->)", re.DOTALL)
RULES = tomllib.loads((ROOT / ".ci/sources.toml").read_text())


class Sources:
    """The files of the commit that is checked out when the run starts."""

    def __init__(self) -> None:
        self.commit = git("rev-parse", "HEAD").strip()
        entries = (entry.split("\t", 1) for entry in paths("ls-tree", "-r", self.commit))
        self.objects = {path: mode_and_id for mode_and_id, path in entries}
        self.objects[README] = readme_digest(git("show", f"{self.commit}:{README}"))
        self.digests: dict[str | None, str] = {}

    def hash(self, step: Step, commands: list[str]) -> str:
        """Identifies the step's files and these commands."""
        key = rule(step)
        if key not in self.digests:
            files = filter(selector(key), self.objects)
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


def rule(step: Step) -> str | None:
    """The key of `[commands]` that applies to a step."""
    line = " ".join(step.arguments)
    return next((key for key in RULES["commands"] if key in line), None)


@functools.cache
def selector(key: str | None) -> Callable[[str], bool]:
    """Returns a test for the files of a rule. Without a rule, it accepts all files."""
    selects = compile_patterns(RULES["commands"][key] if key else ["*"])
    return lambda path: path not in OUTPUTS and selects(path)


def compile_patterns(patterns: list[str]) -> Callable[[str], bool]:
    def matcher(pattern: str) -> Callable[[str], object]:
        if pattern.startswith("@"):
            return compile_patterns(RULES["sets"][pattern[1:]])
        end = "" if pattern.endswith("/") else "(/|$)"
        return re.compile(re.escape(pattern).replace(r"\*\*/", "(.+/)?").replace(r"\*", "[^/]*") + end).match

    tests = [(matcher(pattern.removeprefix("!")), not pattern.startswith("!")) for pattern in reversed(patterns)]
    return lambda path: next((includes for matches, includes in tests if matches(path)), False)


def readme_digest(text: str) -> str:
    return digest([SUMMARY.sub("", text)])


def digest(lines: list[str]) -> str:
    return hashlib.sha256("\0".join(lines).encode()).hexdigest()


def git(*arguments: str) -> str:
    return subprocess.check_output(["git", "--no-optional-locks", *arguments], cwd=ROOT, text=True)


def paths(command: str, *arguments: str) -> list[str]:
    return git(command, "-z", *arguments).split("\0")[:-1]
