"""A client-side cache on a connection that it shares with a bulk job.

The client writes a key that it has cached. The cache is stale from the reply to that write until the invalidation, so
the scenario counts the replies before the invalidation.
"""

import statistics
from typing import Any

from bulk_jobs import JOBS, Job
from checks import Results
from counts import COUNTS
from deployed import Deployed, scenario
from harness import Failed, encode
from harness.users import PASSWORD, USER
from nodes import Connection, is_error

CACHED = "app:cached"
INVALIDATION = [">", "$invalidate", ["*", f"${CACHED}"]]
# Even a few requests can delay an invalidation.
STEPS_MAX = 4
# The majority counts, because a release can lose a race between the invalidation and its next input.
ROUNDS = 3


def measure(deployed: Deployed) -> Results:
    for kind, job in JOBS.items():
        short = job._replace(steps=min(job.steps, STEPS_MAX))
        for arrival, is_together in (("after", False), ("with", True)):
            results = [behind_own_write(deployed, short, is_together) for _ in range(ROUNDS)]
            yield f"with tracking, sent {arrival} a write: {kind}", majority(results)


def majority(results: list[dict[str, Any]]) -> dict[str, Any]:
    places = [result["invalidation"] for result in results]
    return results[places.index(statistics.mode(places))]


def behind_own_write(deployed: Deployed, job: Job, is_together: bool) -> dict[str, Any]:
    write, requests = encode("SET", CACHED, "new"), job.encoded()
    with Connection(deployed.server.port) as client:
        setup = [["HELLO", 3, "AUTH", USER, PASSWORD], ["SET", CACHED, "old"], ["CLIENT", "TRACKING", "ON"]]
        if errors := [reply for reply in client.pipeline([*setup, ["GET", CACHED]]) if is_error(reply)]:
            raise Failed(f"cannot cache {CACHED}: {errors[0]}")
        with deployed.stalled():
            for part in [write + requests] if is_together else [write, requests]:
                deployed.submit(client, part)
        count = 1 + len(job.requests())
        positions, codes = read_replies(client, count)
        # The invalidations of all acknowledged writes precede the reply to a later request.
        client.send("PING")
        positions += [count for _ in read_replies(client, 1)[0]]
    counts = {"replies before the invalidation": positions}
    return {"invalidation": place(positions), "errors": ", ".join(sorted(codes)) or "none", COUNTS: counts}


def read_replies(client: Connection, count: int) -> tuple[list[int], set[str]]:
    """Returns how many replies precede each invalidation of the cached key, and the codes of the errors."""
    positions, codes, replies = [], set(), 0
    while replies < count:
        message = client.reply()
        if message == INVALIDATION:
            positions.append(replies)
        elif not (isinstance(message, list) and message[0] == ">"):
            replies += 1
            codes |= {message} if is_error(message) else set()
    return positions, codes


def place(positions: list[int]) -> str:
    match positions:
        case []:
            return "missing"
        case [0]:
            return "before the write's reply"
        case [1]:
            return "directly behind the write's reply"
        case [_]:
            return "behind later replies"
        case _:
            return "repeated"


CHECK = scenario("tracking", measure)
