"""The reasons that can explain a difference, and the evidence that each kind needs."""

import dataclasses
import pathlib
import re
import tomllib
from collections.abc import Callable

from differences import ABSENT, Difference

KINDS = ("addition", "corrected", "restored", "security")
REDIS = "Redis"
# Returns the result that Redis or a release has for the probe in question, or ABSENT.
Witness = Callable[[str], str]


@dataclasses.dataclass
class Reason:
    """An entry of reasons.toml."""

    kind: str
    why: str
    releases: list[str]
    probe: str
    now: str | None = None
    as_in: str | None = None
    no_redis: str | None = None
    part: str | None = None

    def __post_init__(self) -> None:
        if self.kind not in KINDS:
            raise ValueError(f"invalid kind {self.kind!r}: expected one of {', '.join(KINDS)}")
        if self.now is None and (self.kind == "security" or self.no_redis):
            raise ValueError(f"the reason for {self.probe!r} needs `now`, or it would also explain a later change")
        if (self.kind == "restored") != (self.as_in is not None):
            raise ValueError(f"the reason for {self.probe!r} needs `as_in` if it is `restored`, and only then")
        if (self.kind == "restored") != (self.part is not None):
            raise ValueError(f"the reason for {self.probe!r} needs `part` if it is `restored`, and only then")
        if self.as_in and any(numbers(self.as_in) >= numbers(release) for release in self.releases):
            raise ValueError(f"the reason for {self.probe!r} needs an `as_in` that is older than its releases")
        if self.no_redis and self.kind != "corrected":
            raise ValueError(f"the reason for {self.probe!r} has `no_redis`, but is not `corrected`")

    def covers(self, version: str, difference: Difference) -> bool:
        if version not in self.releases or not re.fullmatch(self.probe, difference.name, re.DOTALL):
            return False
        if self.now is None:
            return self.kind != "addition" or difference.old == ABSENT
        return bool(re.fullmatch(self.now, difference.new))

    def objection(self, difference: Difference, result_of: Witness) -> str | None:
        """Says why the evidence contradicts this reason, if it does."""
        if self.kind in ("addition", "security"):
            return None
        redis = result_of(REDIS)
        if redis == difference.old != ABSENT:
            return "Redis agrees with the release"
        if self.as_in:
            earlier = result_of(self.as_in)
            return None if earlier == difference.new else f"{self.as_in} has {earlier[:200]!a}"
        if self.no_redis:
            return None if redis == ABSENT else f"Redis has this behaviour, with {redis[:200]!a}; remove `no_redis`"
        if redis == ABSENT:
            return "Redis has no result for this probe; say why in `no_redis`"
        return None if redis == difference.new else f"Redis has {redis[:200]!a}"


def load_reasons(path: pathlib.Path) -> list[Reason]:
    return [Reason(**entry) for entry in tomllib.loads(path.read_text())["reason"]]


def numbers(version: str) -> list[int]:
    return [int(number) for number in version.split(".")]
