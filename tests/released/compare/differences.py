"""Differences between two results, and the reasons that can explain them."""

import dataclasses
import pathlib
import re
import tomllib
from collections.abc import Iterator
from typing import Any

KINDS = ("addition", "corrected", "security")
# The result of a field that is missing, or of a request that a binary does not support.
ABSENT = "(absent)"
# The key for the merged elements of a list whose length varies.
ELEMENTS = "[]"


@dataclasses.dataclass(frozen=True)
class Difference:
    name: str
    old: str
    new: str

    def __str__(self) -> str:
        return f"{self.name[:200]}\n      was {self.old[:200]!a}\n      is  {self.new[:200]!a}"


@dataclasses.dataclass
class Reason:
    """An entry of reasons.toml."""

    kind: str
    why: str
    releases: list[str]
    probe: str
    now: str | None = None

    def __post_init__(self) -> None:
        if self.kind not in KINDS:
            raise ValueError(f"invalid kind {self.kind!r}: expected one of {', '.join(KINDS)}")
        if self.kind != "addition" and self.now is None:
            raise ValueError(f"the reason for {self.probe!r} needs `now`, or it would also explain a later change")

    def explains(self, version: str, difference: Difference) -> bool:
        return (
            version in self.releases
            and re.fullmatch(self.probe, difference.name, re.DOTALL) is not None
            and (difference.old == ABSENT if self.now is None else bool(re.fullmatch(self.now, difference.new)))
        )


def load_reasons(path: pathlib.Path) -> list[Reason]:
    return [Reason(**entry) for entry in tomllib.loads(path.read_text())["reason"]]


def differences(name: str, old: Any, new: Any) -> Iterator[Difference]:
    """Compares dictionaries by key, and anything else as a whole."""
    if isinstance(old, dict) and isinstance(new, dict):
        # An empty list does not show what its elements would be.
        for key in (key for key in old | new if key != ELEMENTS or (key in old and key in new)):
            yield from differences(f"{name}/{key}", old.get(key, ABSENT), new.get(key, ABSENT))
    elif old != new:
        yield Difference(name, str(old), str(new))


def shape(value: Any) -> Any:
    """A JSON value without what varies between runs: numbers and free text become their types."""
    match value:
        case dict():
            return {key: item if key in ("kind", "role", "event") else shape(item) for key, item in value.items()}
        case list():
            shapes = [shape(item) for item in value]
            if shapes and all(isinstance(item, dict) for item in shapes):
                return {ELEMENTS: {key: field for item in shapes for key, field in item.items()}}
            return {ELEMENTS: shapes[0]} if shapes else {}
        case bool() | None:
            return value
        case str():
            return "string"
        case _:
            return "number"
