"""The kinds of client that meet a disturbance, and the classes of what they are told and what takes effect.

A client is a generator with three steps: it connects, it sends its requests during the disturbance, and it reads the
replies afterwards. No result contains a count or a duration.
"""

import contextlib
import select
import socket
from collections.abc import Callable, Generator, Iterable
from typing import Any

from harness import TIMEOUT, UNAVAILABLE, Client, ErrorReply, Failed, call, encode, until

# A client gets its node's port and a key, and returns what it was told and the items that it appended to that key.
Steps = Generator[None, None, tuple[str, list[bytes]]]
Kind = Callable[[int, str], Steps]
CLOSED = "connection closed"
ITEMS = [b"%d" % number for number in range(20)]
IMPATIENT_TIMEOUT = 0.4
# Nothing signals that a write or a message will never arrive.
ABSENCE_TIMEOUT = 4


class Caller(Client):
    """A connection whose failures are results."""

    def __init__(self, port: int):
        super().__init__(port, timeout=TIMEOUT)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def post(self, *commands: Iterable[object]) -> None:
        with contextlib.suppress(ConnectionError):
            self.socket.sendall(b"".join(encode(*command) for command in commands))

    def has_input(self, timeout: float) -> bool:
        return bool(select.select([self.socket], [], [], timeout)[0])

    def outcomes(self, count: int) -> list[str]:
        """Reads up to `count` replies, and returns the class of each."""
        outcomes = []
        try:
            while len(outcomes) < count:
                reply = self.reply()
                outcomes.append("-" + str(reply).split()[0] if isinstance(reply, ErrorReply) else "success")
        except ConnectionError:
            outcomes.append(CLOSED)
        except TimeoutError:
            outcomes.append("no reply")
        return outcomes

    def told(self, count: int = 1) -> str:
        return ", then ".join(dict.fromkeys(self.outcomes(count)))


def appends(key: str, items: list[bytes]) -> list[list[object]]:
    return [["RPUSH", key, item] for item in items]


def patient(port: int, key: str) -> Steps:
    with Caller(port) as caller:
        yield
        caller.post(*appends(key, ITEMS[:1]))
        yield
        return caller.told(), ITEMS[:1]


def reading(port: int, key: str) -> Steps:
    with Caller(port) as caller:
        yield
        caller.post(["LLEN", key])
        yield
        return caller.told(), []


def impatient(port: int, key: str) -> Steps:
    with Caller(port) as caller:
        yield
        caller.post(*appends(key, ITEMS[:1]))
        told = caller.told() if caller.has_input(IMPATIENT_TIMEOUT) else "nothing in time"
    yield
    return told, ITEMS[:1]


def fire_and_forget(port: int, key: str) -> Steps:
    """A logger that turns replies off, sends its lines and exits."""
    with Caller(port) as caller:
        yield
        caller.post(["CLIENT", "REPLY", "OFF"], *appends(key, ITEMS))
    yield
    return "nothing", ITEMS


def half_closing(port: int, key: str) -> Steps:
    """A shell pipe that closes its sending side and waits for the replies. The read makes the second half wait."""
    with Caller(port) as caller:
        yield
        caller.post(*appends(key, ITEMS[:10]), ["LLEN", key], *appends(key, ITEMS[10:]))
        with contextlib.suppress(OSError):
            caller.socket.shutdown(socket.SHUT_WR)
        yield
        return caller.told(len(ITEMS) + 1), ITEMS


def pipelining(port: int, key: str) -> Steps:
    with Caller(port) as caller:
        yield
        caller.post(*appends(key, ITEMS))
        yield
        return caller.told(len(ITEMS)), ITEMS


def silent(port: int, key: str) -> Steps:
    """A logger that keeps its connection with replies off, and turns them on to learn that all is well."""
    with Caller(port) as caller:
        caller.post(["CLIENT", "REPLY", "OFF"])
        yield
        caller.post(*appends(key, ITEMS))
        yield
        caller.post(["CLIENT", "REPLY", "ON"])
        return caller.told(), ITEMS


def transaction(port: int, key: str) -> Steps:
    """Its first half arrives during the disturbance, and the second afterwards. Libraries report one outcome."""
    with Caller(port) as caller:
        yield
        caller.post(["MULTI"], *appends(key, ITEMS[:10]))
        yield
        caller.post(*appends(key, ITEMS[10:]), ["EXEC"])
        return "success" if caller.told(len(ITEMS) + 2) == "success" else "failure", ITEMS


def subscribed(port: int, key: str) -> Steps:
    """Has subscribed before the disturbance."""
    with Caller(port) as caller:
        caller("SUBSCRIBE", key)
        yield
        yield
        return listen(caller, key), []


def subscribing(port: int, key: str) -> Steps:
    """Subscribes during the disturbance. Like client libraries, it does so once for each connection."""
    with Caller(port) as caller:
        yield
        caller.post(["SUBSCRIBE", key])
        yield
        if caller.told() != CLOSED:
            return listen(caller, key), []
    with Caller(port) as caller:
        caller("SUBSCRIBE", key)
        return listen(caller, key), []


def listen(caller: Caller, channel: str) -> str:
    if not call(caller.port, "PUBLISH", channel, "news") and not caller.has_input(ABSENCE_TIMEOUT):
        return "no messages"
    return "messages" if (told := caller.told()) == "success" else told


# The impatient client is last, because its step takes time.
ALL: list[Kind] = [
    patient,
    reading,
    fire_and_forget,
    half_closing,
    pipelining,
    silent,
    transaction,
    subscribed,
    subscribing,
    impatient,
]
LEAVING: list[Kind] = [fire_and_forget, half_closing, impatient]


def all_but(*kinds: Kind) -> list[Kind]:
    return [kind for kind in ALL if kind not in kinds]


class Clients:
    """One connected client of each kind."""

    def __init__(self, port: int, kinds: list[Kind]):
        self.port, self.steps = port, {kind.__name__: kind(port, kind.__name__) for kind in kinds}
        for steps in self.steps.values():
            next(steps)

    def send(self, kinds: list[Kind] | None = None) -> None:
        """Makes these clients, or all, send their requests."""
        for name in [kind.__name__ for kind in kinds] if kinds else self.steps:
            next(self.steps[name])

    def results(self) -> dict[str, dict[str, str]]:
        """Call it when the disturbance has ended."""
        until("a write to succeed", lambda: call(self.port, "INCR", "recovered"), retry=UNAVAILABLE)
        ends = {key: finish(steps) for key, steps in self.steps.items()}

        def effects() -> dict[str, str]:
            with Client(self.port) as client:
                return {key: effect(sent, client("LRANGE", key, 0, -1)) for key, (_, sent) in ends.items() if sent}

        with contextlib.suppress(Failed):
            until("all writes", lambda: set(effects().values()) <= {"all"}, ABSENCE_TIMEOUT, UNAVAILABLE)
        found = until("the lists", effects, retry=UNAVAILABLE)
        return {
            key.replace("_", "-"): {"told": told} | ({"effect": found[key]} if sent else {})
            for key, (told, sent) in ends.items()
        }


def finish(steps: Steps) -> Any:
    try:
        next(steps)
    except StopIteration as end:
        return end.value
    raise AssertionError("a client has three steps")


def effect(sent: list[bytes], stored: list[bytes]) -> str:
    if stored == sent:
        return "all"
    if stored != [item for item in sent if item in stored]:
        return "repeated or reordered"
    return "some" if stored else "none"
