"""The kinds of bulk job that the mixed scenarios send in one pipeline, and the data that they use."""

import collections
from typing import Any, NamedTuple

from clients import Caller
from counts import COUNTS
from harness import Client, encode

Request = list[object]
VALUE_BYTES, PAGE_BYTES = 20_000, 80_000
PROGRESS, SMALL, VALUE, QUEUE = "app:progress", "app:small", "app:value", "app:queue"
# Short names, so that a server gets all large reads and the write behind them in one read of its socket.
PAGES = [f"app:{number}" for number in range(120)]
SCRIPT = "return redis.call('INCR', KEYS[1])"


class Job(NamedTuple):
    """Repeats a step. After each, a job that writes counts its requests in `PROGRESS`."""

    step: list[Request]
    steps: int
    writes: bool = True

    def requests(self) -> list[Request]:
        record: list[Request] = [["INCRBY", PROGRESS, len(self.step) + 1]] if self.writes else []
        return (self.step + record) * self.steps

    def encoded(self) -> bytes:
        return b"".join(encode(*request) for request in self.requests())

    def outcome(self, connection: Caller, observer: Client) -> dict[str, Any]:
        """Reads the job's replies, and then its progress through another connection."""
        count = len(self.requests())
        outcomes = collections.Counter(connection.outcomes(count))
        errors = sorted(outcome for outcome in outcomes if outcome.startswith("-"))
        is_complete = sum(outcomes[outcome] for outcome in ("success", *errors)) == count
        result = {"replies": "all" if is_complete else "fewer", "errors": ", ".join(errors) or "none"}
        if self.writes:
            result["effect"] = "all" if int(observer("GET", PROGRESS) or 0) == count else "not all"
        return result | {COUNTS: {"requests": count, **outcomes}}


# Small requests far outnumber those that a connection may have outstanding. Large replies add up to 96 MB or more.
JOBS = {
    "small writes": Job([["SET", SMALL, 1]] * 49, 160),
    "GETEX": Job([["GETEX", VALUE, "EX", 86400]] * 49, 160),
    "LMOVE": Job([["LMOVE", QUEUE, QUEUE, "LEFT", "RIGHT"]] * 49, 160),
    "scripts": Job([["EVAL", SCRIPT, 1, SMALL]] * 49, 160),
    "transactions": Job([["MULTI"], *[["INCR", SMALL]] * 10, ["EXEC"]] * 4, 160),
    "large reads": Job([["MGET", *PAGES]], 10, writes=False),
    # The reads are few, so an estimate of one value for each would be far too low, and still look small.
    "large reads before a write": Job([["MGET", *PAGES]] * 10, 1),
    "alternating reads and writes": Job([["INCR", SMALL], ["GET", SMALL]] * 24, 160),
}


def load(client: Client) -> None:
    value = b"x" * VALUE_BYTES
    client.pipeline([["SET", SMALL, 0], ["SET", VALUE, value], ["RPUSH", QUEUE, value, value]])
    client.pipeline([["SET", page, b"x" * PAGE_BYTES] for page in PAGES])
