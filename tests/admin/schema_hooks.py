"""Keeps generated requests from dismantling the cluster under test, or from making it dial generated addresses."""

import os
import re

import schemathesis

VOTERS = (1, 2, 3)


def spare_voters(value):
    """Replaces the ids of the running nodes with unused ones."""
    if isinstance(value, list):
        return [spare_voters(item) for item in value]
    if isinstance(value, str):
        return re.sub(r"\d+", lambda number: str(spare_voters(int(number[0]))), value)
    # Ids are unsigned, but OpenAPI has only int64. Test the limit that the API enforces.
    if type(value) is int and value >= 2**63:
        return value + 2**63
    return value + 100 if type(value) is int and value in VOTERS else value


@schemathesis.hook
def before_call(context, case, kwargs):
    if "membership" not in case.operation.tags and not case.operation.path.endswith("/drain"):
        return
    body = case.body if isinstance(case.body, dict) else {}
    for part in (case.path_parameters or {}, case.query or {}, body, body.get("addresses")):
        if not isinstance(part, dict):
            continue
        for name in part.keys() & {"id", "nodes", "new", "number"}:
            part[name] = spare_voters(part[name])
        # Added nodes do not run, so their forced promotion would lose the quorum.
        if part.get("force") is True or part.get("force") == "true":
            part["force"] = False if part is body else "false"
        if isinstance(part.get("peer"), str):
            part["peer"] = os.environ["UNUSED_PEER"]
