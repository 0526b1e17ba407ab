"""What the release check needs from Git: commits, and the files that differ between them."""

import functools
import re
import subprocess
import tomllib

from step import ROOT

RECORD, PAGE, README, SUITES = ".ci/record.json", "docs/results.md", "README.md", "tests/README.md"
# Files that are made from the results. A change in them is no fix.
OUTPUTS = (RECORD, PAGE, "docs/failover.svg")
# The same holds for the marked parts of the README, and for the durations of the suites.
GENERATED = re.compile(r"<!-- generated: (\w+) -->.*?<!-- end: \1 -->", re.DOTALL)
DURATION = re.compile(r"\| (?:< 1|\d+|–) \|$", re.MULTILINE)
CRATE_TESTS = re.compile(r"crates/(?!testkit/).*/tests(/|\.rs$)")


def git(*arguments: str) -> str:
    return subprocess.check_output(["git", "--no-optional-locks", *arguments], cwd=ROOT, text=True)


def head() -> str:
    return git("rev-parse", "HEAD").strip()


def version() -> str:
    return str(tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"])


@functools.cache
def is_ancestor(earlier: str, later: str) -> bool:
    """A commit that this clone lacks is none."""
    command = ["git", "merge-base", "--is-ancestor", earlier, later]
    return subprocess.run(command, cwd=ROOT, stderr=subprocess.DEVNULL, check=False).returncode == 0


def differing(earlier: str, later: str | None = None) -> list[str]:
    """The files that differ between two commits, or between one and the working tree, apart from generated text."""

    def prose(commit: str | None, path: str) -> str:
        text = git("show", f"{commit}:{path}") if commit else (ROOT / path).read_text()
        return DURATION.sub("", GENERATED.sub("", text))

    fields = git("diff", "-z", "--name-status", "--no-renames", earlier, *filter(None, [later])).split("\0")[:-1]
    return [
        path
        for status, path in zip(fields[::2], fields[1::2], strict=True)
        if path not in OUTPUTS
        and not (status == "M" and path in (README, SUITES) and prose(earlier, path) == prose(later, path))
    ]


@functools.cache
def changes(earlier: str, later: str) -> list[str]:
    """Like `differing`, without the tests inside crates. The gate runs those after every change."""
    return [path for path in differing(earlier, later) if not CRATE_TESTS.match(path)]


def untracked() -> list[str]:
    paths = git("ls-files", "-z", "--others", "--exclude-standard", "--exclude=__pycache__").split("\0")[:-1]
    return [path for path in paths if path not in OUTPUTS]


def commits(earlier: str, later: str, prefixes: tuple[str, ...]) -> list[tuple[str, str]]:
    """The commits after `earlier` that change a file with one of the prefixes, oldest first, with their subjects."""
    lines = git("log", "--reverse", "--no-merges", "--format=%H %s", f"{earlier}..{later}").splitlines()
    listed = [(line[:40], line[41:]) for line in lines]
    return [entry for entry in listed if any(path.startswith(prefixes) for path in changes(f"{entry[0]}^", entry[0]))]
