"""The reasons that can explain a difference, and the evidence that each kind needs."""

import dataclasses
import pathlib
import re
import tomllib
from collections.abc import Callable

from differences import ABSENT, Difference

KINDS = ("addition", "corrected", "changed")
CHANGELOG = pathlib.Path(__file__).parents[3] / "CHANGELOG.md"


@dataclasses.dataclass
class Reason:
    """An entry of reasons.toml."""

    kind: str
    why: str
    probe: str
    now: str | None = None
    no_redis: str | None = None

    def __post_init__(self) -> None:
        if self.kind not in KINDS:
            raise ValueError(f"invalid kind {self.kind!r}: expected one of {', '.join(KINDS)}")
        if self.now is None and (self.kind == "changed" or self.no_redis):
            raise ValueError(f"the reason for {self.probe!r} needs `now`, or it would also explain a later change")
        if self.no_redis and self.kind != "corrected":
            raise ValueError(f"the reason for {self.probe!r} has `no_redis`, but is not `corrected`")
        if self.kind == "changed" and self.why not in newest_changes():
            raise ValueError(f"the reason for {self.probe!r} needs a `why` that quotes the changelog's first section")

    def covers(self, difference: Difference) -> bool:
        if not re.fullmatch(self.probe, difference.name, re.DOTALL):
            return False
        if self.now is None:
            return self.kind != "addition" or difference.old == ABSENT
        return bool(re.fullmatch(self.now, difference.new))

    def objection(self, difference: Difference, result_of_redis: Callable[[], str]) -> str | None:
        """Says why the result of Redis, which may be ABSENT, contradicts this reason, if it does."""
        if self.kind != "corrected":
            return None
        redis = result_of_redis()
        if redis == difference.old != ABSENT:
            return "Redis agrees with the release"
        if self.no_redis:
            return None if redis == ABSENT else f"Redis has this behaviour, with {redis[:200]!a}; remove `no_redis`"
        if redis == ABSENT:
            return "Redis has no result for this probe; say why in `no_redis`"
        return None if redis == difference.new else f"Redis has {redis[:200]!a}"


def newest_changes() -> str:
    return CHANGELOG.read_text().split("\n## ")[1]


def load_reasons(path: pathlib.Path) -> list[Reason]:
    return [Reason(**entry) for entry in tomllib.loads(path.read_text()).get("reason", [])]
