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
# The default budget of releases that lack `script-max-steps`, by whether they have feature levels above 1.
FIXED_BUDGETS = {False: 50_000_000, True: 100_000_000}
# Runtime V1 counts instructions in thousands.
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
        old_budget = default_budget(old) or FIXED_BUDGETS[nodes[0].api("/v1/cluster").get("feature_level", 1) > 1]
        new_budget = default_budget(new)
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
    _, *found = connection("CONFIG", "GET", "script-max-steps")
    return int(found[1][1:]) if found else 0


def fits(connection: Connection, code: str, budget: int) -> Any:
    assert connection("CONFIG", "SET", "script-max-steps", budget) == "+OK"
    return f"exceeds {budget} steps" if is_error(connection("EVAL", code, 0)) else "fits"


CHECK = Check("scripts", probes, on_redis)
