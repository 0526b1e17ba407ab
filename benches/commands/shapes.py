"""Shapes and scenes, and the notation of their requests.

A shape is a cycle of calls that can be repeated without changing the size of the data, such as `LPUSH list x; LPOP
list`. A scene is the data and the clients among which shapes run, at sizes n that are a factor of ten apart.

    ;            separates calls
    {name}       one of `VARIABLES` or `CONSTANTS`, the size `n`, or `target`, the port of another server
    {dump[key]}  the server's own DUMP of that key, or with `functions` its FUNCTION DUMP
    {i}          a number that grows with each cycle
    [ … ]        repeats these arguments for j from 0 to n - 1
    each …       repeats this call likewise
    -> empty     the reply may be nil, empty or 0, which otherwise means that the shape misses its data
    -> CODE      the reply is this error
"""

import hashlib
import random
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

# Stands for {i} in encoded requests. The numbers that replace it have the same length.
COUNTER = b"9876543210"
EMPTY = "empty"

CONSTANTS = {
    "reading": "return redis.call('GET', KEYS[1])",
    "writing": "return redis.call('SET', KEYS[1], ARGV[1])",
    "counting": "local n = redis.call('INCR', KEYS[1]) redis.call('PEXPIRE', KEYS[1], 600000) return n",
    "looping": "for _ = 1, tonumber(ARGV[1]) do redis.call('INCR', KEYS[1]) end return 1",
    "in_database": "redis.call('SELECT', ARGV[1]) return redis.call('SET', 'key', 'value', 'EX', 100000)",
    # In the year 2100.
    "seconds": "4102444800",
    "milliseconds": "4102444800000",
}
CONSTANTS |= {f"{name}_sha": hashlib.sha1(source.encode()).hexdigest() for name, source in CONSTANTS.items()}


def library(name: str, functions: int) -> str:
    """The function NAME_get only reads, and NAME_0 and its successors write."""
    getter = "function(keys) return redis.call('GET', keys[1]) end"
    lines = [
        f"#!lua name={name}",
        f"redis.register_function{{function_name='{name}_get', callback={getter}, flags={{'no-writes'}}}}",
    ]
    for number in range(functions):
        body = f"return redis.call('INCRBY', keys[1], {number + 1})"
        lines.append(f"redis.register_function('{name}_{number}', function(keys) {body} end)")
    return "\n".join(lines)


def member(number: int) -> str:
    return f"m{number:05}"


def script(number: int) -> str:
    return f"local limit = {number} {CONSTANTS['counting']}"


# Functions of n and j.
VARIABLES: dict[str, Callable[[int, int], object]] = {
    "j": lambda n, j: j,
    "half": lambda n, j: n // 2,
    "last": lambda n, j: n - 1,
    "hundredfold": lambda n, j: 100 * n,
    "last_bit": lambda n, j: 8 * n - 1,
    "value": lambda n, j: random.Random(n).randbytes(n // 2).hex(),
    "member": lambda n, j: member(j),
    "middle": lambda n, j: member(n // 2),
    # Half of these are members too.
    "shifted": lambda n, j: member(j + n // 2),
    # A grid with about 1 km between its points.
    "longitude": lambda n, j: 13 + j % 100 / 100,
    "latitude": lambda n, j: 52 + j // 100 / 100,
    "script": lambda n, j: script(j),
    "script_sha": lambda n, j: hashlib.sha1(script(j).encode()).hexdigest(),
    "large_library": lambda n, j: library("large", n),
    "small_library": lambda n, j: library(f"small{j}", 1),
    "extra_library": lambda n, j: library("extra", 1),
}


@dataclass(frozen=True)
class Shape:
    calls: str
    # Runs first, on the shape's own connection, and is not measured.
    setup: str = ""
    # What the reference server runs instead of a command that it lacks or rejects.
    stand_in: str = ""
    # Whether the scene's data has to be loaded again afterwards.
    alters_data: bool = False
    # A fixed number of cycles per sample, for calls that use up blocked clients, or whose messages share packets.
    burst: int = 0
    # Of n: how many blocked clients a cycle serves.
    serves: Callable[[int], int] = lambda n: 0
    # Whether each cycle has a connection of its own, which its last call closes.
    reconnects: bool = False

    @property
    def name(self) -> str:
        calls = re.sub(r" -> \w+", "", self.calls)
        return f"{calls} (after {self.setup})" if self.setup else calls


@dataclass(frozen=True)
class Scene:
    # Says what n counts.
    name: str
    sizes: tuple[int, ...]
    data: str
    cycles: Sequence[Shape | str]
    # What each of n further clients sends, with its number as j.
    clients: str = ""
    # A blocking call that each of these clients sends last, and again whenever it has been served.
    blocking: str = ""
    settings: Mapping[str, str] = field(default_factory=dict)
    reference: str = "redis-8.2"
    is_cluster: bool = False

    @property
    def shapes(self) -> list[Shape]:
        return [Shape(each) if isinstance(each, str) else each for each in self.cycles]


class Call(NamedTuple):
    words: list[bytes]
    # `EMPTY`, an error code, or "".
    expected: str


@dataclass
class Scope:
    """The values of a template's variables."""

    n: int
    j: int
    given: Mapping[str, Any]

    def __getitem__(self, name: str) -> Any:
        if name in VARIABLES:
            return VARIABLES[name](self.n, self.j)
        return {"n": self.n, "i": COUNTER.decode()}.get(name) or CONSTANTS.get(name) or self.given[name]

    def repeated(self) -> Iterator["Scope"]:
        return (Scope(self.n, j, self.given) for j in range(self.n))

    def words(self, text: str) -> list[bytes]:
        return [word.format_map(self).encode("latin-1") for word in text.split()]

    def calls(self, template: str) -> list[Call]:
        calls = []
        for part in filter(None, template.split("; ")):
            text, _, expected = part.partition(" -> ")
            # Every second piece was in brackets.
            pieces = re.split(r" \[ (.*?) \]", text.removeprefix("each "))
            for scope in self.repeated() if text.startswith("each ") else [self]:
                words = []
                for position, piece in enumerate(pieces):
                    for inner in scope.repeated() if position % 2 else [scope]:
                        words += inner.words(piece)
                calls.append(Call(words, expected))
        return calls


def commands_in(template: str) -> set[str]:
    """The names that the calls can have in COMMAND: `get` and `get|key`, `xinfo` and `xinfo|stream`."""
    calls = [call.removeprefix("each ").lower().split() for call in template.split("; ")]
    return {"|".join(words[:length]) for words in calls for length in (1, 2)}
