"""The results of Lua scripts, and whether a script that fits a release's budget still fits."""

import pathlib
import tomllib
from collections.abc import Iterator
from typing import Any

from checks import Check, Probe, Results
from differences import ABSENT
from harness import TIMEOUT, Servers
from nodes import Connection, is_error, single_nodes, start_redis

CORPUS = tomllib.loads((pathlib.Path(__file__).parent / "scripts.toml").read_text())
# A margin for the steps that follow the call of `os.clock`.
UNCOUNTED_STEPS = 1000


def probes(release: pathlib.Path, subject: pathlib.Path) -> Iterator[Probe]:
    with (
        single_nodes(release, subject) as nodes,
        Connection(nodes[0].port, timeout=TIMEOUT) as old,
        Connection(nodes[1].port, timeout=TIMEOUT) as new,
    ):
        for name, code in CORPUS["results"].items():
            before, after = (connection("EVAL", code, 0) for connection in (old, new))
            yield f"script: {name}", ABSENT if is_error(before) and not is_error(after) else before, after
        for connection in (old, new):
            assert not is_error(connection("EVAL", CORPUS["data"], 0)), "the data of the workloads is loaded"
        old_budget, new_budget = default_budget(old), default_budget(new)
        for name, work in CORPUS["workloads"].items():
            code = f"{CORPUS['variables']} {work} return os.clock() * 1e8"
            steps = old("EVAL", code, 0)
            assert isinstance(steps, int), f"the release runs the workload {name}: {steps}"
            # The same share of the default budget as on the release.
            yield f"budget: {name}", "fits", fits(new, code, (steps + UNCOUNTED_STEPS) * new_budget // old_budget)


def on_redis() -> Results:
    with Servers() as servers, Connection(start_redis(servers).port) as redis:
        defined = {name: code for name, code in CORPUS["results"].items() if name not in CORPUS["undefined_in_lua"]}
        return [(f"script: {name}", redis("EVAL", code, 0)) for name, code in defined.items()]


def default_budget(connection: Connection) -> int:
    *_, value = connection("CONFIG", "GET", "script-max-steps")
    return int(value[1:])


def fits(connection: Connection, code: str, budget: int) -> Any:
    assert connection("CONFIG", "SET", "script-max-steps", budget) == "+OK"
    return f"exceeds {budget} steps" if is_error(connection("EVAL", code, 0)) else "fits"


CHECK = Check("scripts", probes, on_redis)
