"""Logins and an idle worker on a node that restarts long before its peers. The counterpart is a Redis that loads."""

import signal
import time
from typing import Any

from checks import Spoiled
from clients import CLOSED, Caller, Kind
from disturbances import Stage, scenario
from harness import UNAVAILABLE, call, until

# In seconds. A login that waits for `hold-max` is not prompt.
HOLD, LOGIN_TIMEOUT = 4, 2
USER = ["app", "on", ">secret", "allkeys", "allcommands"]
LOGINS = {"AUTH": ["AUTH", "app", "secret"], "HELLO": ["HELLO", 2, "AUTH", "app", "secret"]}
# Job queues retry after these, and exit on any other error.
RETRIED = {CLOSED, "-LOADING"}


def power_cut(stage: Stage, _: list[Kind]) -> dict[str, Any]:
    stage.start(HOLD)
    port = stage.near.port
    call(port, "ACL", "SETUSER", *USER)
    call(port, "RPUSH", "jobs", "first", "second")
    if not stage.binary:
        stage.slow_down_loading(3 * HOLD)
        stage.near.command += ["--user", *USER]
    for server in (stage.near, *stage.others):
        server.stop(signal.SIGKILL)
    stage.near.start()
    until("the port to open", lambda: Caller(port), retry=UNAVAILABLE).close()
    # By then the node has stopped waiting for a leader.
    time.sleep(2 * HOLD)
    results = {name: log_in(port, command) for name, command in LOGINS.items()}
    setups = {"worker": [], "worker with a login": [LOGINS["AUTH"]]}
    during = {name: poll(port, setup) for name, setup in setups.items()}
    if not stage.binary:
        if "success" in during.values():
            raise Spoiled("Redis has loaded its data too soon")
        # Redis reads its users from its configuration, and a node from the log. So only the duration is comparable.
        results = {name: {"ends": result["ends"]} for name, result in results.items()}
    for server in stage.others:
        server.start()
    until("a write to succeed", lambda: call(port, "INCR", "recovered"), retry=UNAVAILABLE)
    return results | {
        name: f"retries, then {poll(port, setups[name])}" if told in RETRIED else f"ends with {told}"
        for name, told in during.items()
    }


def log_in(port: int, command: list[Any]) -> dict[str, str]:
    with Caller(port) as caller:
        caller.post(command)
        return {"ends": "promptly" if caller.has_input(LOGIN_TIMEOUT) else "late", "told": caller.told()}


def poll(port: int, setup: list[list[Any]]) -> str:
    """A worker connects, reports itself and takes a job. Returns its first failure, or `success`."""
    with Caller(port) as caller:
        for command in (*setup, ["SADD", "workers", "idle"], ["BLPOP", "jobs", 0]):
            caller.post(command)
            if (told := caller.told()) != "success":
                break
        return told


CHECK = scenario("power cut", power_cut, [], on_redis=[])
