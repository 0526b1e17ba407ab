"""Validates /openapi.json, and tests a cluster's admin API against it with schemathesis."""

import contextlib
import json
import os
import pathlib
import socket
import subprocess
import sys
import tempfile
import urllib.request

from dev import until
from openapi_spec_validator import validate

NODES = (1, 2, 3)
TOKEN = "the-token-of-the-schema-test"
CONFIG = """
[checks]
enabled = true
# A request that fits the schema may still name an unknown node or setting.
positive_data_acceptance.enabled = false
# Added nodes do not run, so requests for them are answered with 503.
not_a_server_error.expected-statuses = ["2xx", "4xx", "503"]
"""


def get(node, path):
    request = urllib.request.Request(f"http://127.0.0.1:800{node}{path}", headers={"Authorization": f"Bearer {TOKEN}"})
    with contextlib.suppress(OSError), urllib.request.urlopen(request, timeout=60) as response:
        return response.read()


def start(stack, work, node):
    peers = ",".join(f"{number}=127.0.0.1:900{number}" for number in NODES)
    command = [sys.argv[1], "serve", "--node", str(node), "--peers", peers, "--data-dir", work / f"node-{node}"]
    command += ["--resp-bind", "", "--admin-bind", f"127.0.0.1:800{node}", "--peer-bind", f"127.0.0.1:900{node}"]
    command += ["--admin-token-file", work / "token", "--election", "5s", "--log-level", "error"]
    stack.callback(stack.enter_context(subprocess.Popen(command)).kill)


def are_ready():
    return all(get(node, "/readyz") for node in NODES)


with contextlib.ExitStack() as stack:
    work = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
    (work / "token").write_text(TOKEN)
    (work / "schemathesis.toml").write_text(CONFIG)
    # Bound, but not listening: the address of added nodes.
    peer = stack.enter_context(socket.socket())
    peer.bind(("127.0.0.1", 0))
    for node in NODES:
        start(stack, work, node)
    until("the cluster serves", are_ready)
    validate(json.loads(get(1, "/openapi.json")))

    command = [pathlib.Path(sys.executable).with_name("schemathesis"), "run", "http://127.0.0.1:8001/openapi.json"]
    command += ["--header", f"Authorization: Bearer {TOKEN}", "--phases", "coverage,fuzzing", "--max-examples", "20"]
    command += ["--seed", os.environ.get("QUORATE_SEED", "1"), "--request-timeout", "90"]
    command += ["--suppress-health-check", "all", "--no-color"]
    environment = {"SCHEMATHESIS_HOOKS": "schema_hooks", "UNUSED_PEER": f"127.0.0.1:{peer.getsockname()[1]}"}
    result = subprocess.run(command, cwd=work, env=os.environ | environment, check=False)
    until("the cluster still serves", are_ready)
sys.exit(result.returncode)
