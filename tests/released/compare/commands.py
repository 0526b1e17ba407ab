"""The requests of all golden scripts, and the fields of INFO and CONFIG GET."""

import codecs
import collections
import functools
import pathlib
import re
import time
from collections.abc import Iterator
from typing import Any

from checks import Check, Probe, Results, isolated
from differences import ABSENT
from harness import Client, Servers
from nodes import UNKNOWN_COMMAND, Connection, is_error, single_nodes, start_redis

GOLDEN = pathlib.Path(__file__).parents[3] / "crates/commands/tests/golden"
WORD = re.compile(r'"((?:[^"\\]|\\.)*)"|\'((?:[^\'\\]|\\.)*)\'|(\S+)')
# The fields of INFO whose values applications act on. Of the others, only the names are compared.
STABLE_INFO = {"redis_version", "redis_mode", "server_name", "role", "loading", "cluster_enabled", "maxmemory_policy"}
# Settings that the suite gives each node its own value of.
OWN_SETTINGS = {"port", "dir"}
# The scripts mostly wait, for fsync and for keys to expire, so several pairs of nodes share them.
SHARES = 3


def probes(release: pathlib.Path, subject: pathlib.Path) -> Iterator[Probe]:
    for found in isolated([functools.partial(probe_share, release, subject, share) for share in range(SHARES)]):
        yield from found


def probe_share(release: pathlib.Path, subject: pathlib.Path, share: int) -> Iterator[Probe]:
    with single_nodes(release, subject) as (old, new):
        if share == 0:
            yield "INFO", info(old.port), info(new.port)
            yield "CONFIG GET", settings(old.port), settings(new.port)
            yield "JSON.GET", *(Connection(node.port)("JSON.GET") for node in (old, new))
        for path in sorted(GOLDEN.glob("*/*.golden"))[share::SHARES]:
            with Connection(old.port) as first, Connection(new.port) as second:
                yield from replay(path, first, second)


def on_redis() -> Results:
    with Servers() as servers:
        port = start_redis(servers).port
        yield "INFO", info(port)
        yield "CONFIG GET", settings(port)
        for path in sorted(GOLDEN.glob("*/*.golden")):
            with Connection(port) as redis:
                yield from ((name, reply) for name, reply, *_ in replay(path, redis))


def info(port: int) -> dict[str, str]:
    with Client(port) as client:
        fields = re.findall(r"^(\w+):(.*)\r$", client("INFO").decode(), re.MULTILINE)
    return {name: value if name in STABLE_INFO else "present" for name, value in fields}


def settings(port: int) -> dict[str, str]:
    with Client(port) as client:
        words = [word.decode() for word in client("CONFIG", "GET", "*")]
    return {name: "own" if name in OWN_SETTINGS else value for name, value in zip(words[::2], words[1::2], strict=True)}


def replay(path: pathlib.Path, old: Connection, *others: Connection) -> Iterator[tuple[Any, ...]]:
    """Sends each request to all servers, except those that the first does not support: their data must stay equal."""

    def send_to_all(*command: object) -> None:
        for connection in (old, *others):
            connection(*command)

    send_to_all("HELLO", 3)
    for command in (["FLUSHALL"], ["SCRIPT", "FLUSH"], ["FUNCTION", "FLUSH"]):
        send_to_all(*command)
    lines, seen = path.read_text().splitlines(), collections.Counter[str]()
    for line, expected in zip(lines, [*lines[1:], ""], strict=True):
        directive, _, rest = line.partition(" ")
        if directive in ("resp2", "resp3"):
            send_to_all("HELLO", directive[-1])
        elif directive == "db":
            send_to_all("SELECT", rest)
        elif directive == "time":
            time.sleep(int(rest) / 1000)
        elif directive.startswith(">") and "!" not in directive:
            name, command = f"{path.parent.name}/{path.stem}: {rest}", split(rest)
            seen[rest] += 1
            name += f" (call {seen[rest]})" if seen[rest] > 1 else ""
            before = old(*command)
            if is_unsupported(before, expected):
                for other in others if command[0].upper() == b"EXEC" else ():
                    other("DISCARD")
                yield name, ABSENT, expected
            else:
                replies = [before, *(other(*command) for other in others)]
                yield name, *(comparable(directive, command, reply) for reply in replies)


def is_unsupported(reply: Any, expected: str) -> bool:
    """Whether a release rejects a request that the golden script expects to run."""
    if reply == UNKNOWN_COMMAND:
        return UNKNOWN_COMMAND[1:] not in expected
    return is_error(reply) and not expected.startswith("(error)")


def comparable(directive: str, command: list[bytes], reply: Any) -> Any:
    """Leaves out text for people, and the order, choices and cursors that depend on a cluster's random seed."""
    if command[0].upper().endswith((b"RANDFIELD", b"RANDMEMBER")) and not is_error(reply):
        return f"{reply[0]} of {len(reply) - 1}" if isinstance(reply, list) else reply and reply[0]
    if not isinstance(reply, list):
        return reply
    if command[:2] == [b"COMMAND", b"LIST"]:
        return dict.fromkeys(reply[1:], "present")
    if command[0].upper().endswith(b"SCAN"):
        is_complete = reply[1] == "$0" and b"0" in command[1:3] and b"COUNT" not in command
        return unordered(reply) if is_complete else "a part of a scan"
    if command[1:] and command[1].upper() in (b"HELP", b"DOCS"):
        return reply[0]
    return unordered(reply) if "~" in directive or reply[0] in ("%", "~") else reply


def split(line: str) -> list[bytes]:
    """Splits a request as redis-cli does."""
    words = []
    for match in WORD.finditer(line):
        double, single, bare = match.groups()
        if double is not None:
            words.append(codecs.escape_decode(double.encode())[0])
        else:
            words.append((bare or single.replace("\\'", "'")).encode())
    return words


def unordered(reply: Any) -> Any:
    return sorted(map(unordered, reply), key=repr) if isinstance(reply, list) else reply


# A TTL can differ by a second on a busy machine.
CHECK = Check("commands", probes, on_redis, depends_on_timing=True)
