"""Differences between two results."""

import dataclasses
from collections.abc import Iterable, Iterator
from typing import Any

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


def differences(name: str, old: Any, new: Any) -> Iterator[Difference]:
    """Compares dictionaries by key, and anything else as a whole."""
    if isinstance(old, dict) and isinstance(new, dict):
        # An empty list does not show what its elements would be.
        for key in (key for key in old | new if key != ELEMENTS or (key in old and key in new)):
            yield from differences(f"{name}/{key}", old.get(key, ABSENT), new.get(key, ABSENT))
    elif old != new:
        yield Difference(name, str(old), str(new))


def result_at(name: str, results: Iterable[tuple[str, Any]]) -> str:
    """Returns the part of the results that a difference of this name refers to."""
    for prefix, value in results:
        if name == prefix:
            return str(value)
        is_inside = isinstance(value, dict) and name.startswith(f"{prefix}/")
        if is_inside and (found := result_at(name.removeprefix(f"{prefix}/"), value.items())) != ABSENT:
            return found
    return ABSENT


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
