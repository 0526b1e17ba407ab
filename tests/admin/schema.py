"""Validates /openapi.json, and tests a cluster's admin API against it with schemathesis."""

import os
import pathlib
import socket
import subprocess
import sys

from harness import Cluster, Servers, until
from openapi_spec_validator import validate

TOKEN = "the-token-of-the-schema-test"
CONFIG = """
[checks]
enabled = true
# A request that fits the schema may still name an unknown node or setting.
positive_data_acceptance.enabled = false
# Added nodes do not run, so requests for them are answered with 503.
not_a_server_error.expected-statuses = ["2xx", "4xx", "503"]
"""


def wait_until_ready(cluster, what):
    until(what, lambda: all(node.api("/readyz", token=TOKEN, timeout=60) for node in cluster), retry=(OSError,))


with Servers() as servers, socket.socket() as peer:
    work = servers.directory
    (work / "token").write_text(TOKEN)
    (work / "schemathesis.toml").write_text(CONFIG)
    # Bound, but not listening: the address of added nodes.
    peer.bind(("127.0.0.1", 0))
    flags = ["--resp-bind", "", "--admin-token-file", work / "token", "--election", "5s", "--log-level", "error"]
    cluster = Cluster(servers, sys.argv[1], *flags, has_secret=False)
    wait_until_ready(cluster, "the cluster to serve")
    validate(cluster[1].api("/openapi.json", token=TOKEN, timeout=60))

    command = [pathlib.Path(sys.executable).with_name("schemathesis"), "run", f"{cluster[1].url}/openapi.json"]
    command += ["--header", f"Authorization: Bearer {TOKEN}", "--phases", "coverage,fuzzing", "--max-examples", "20"]
    command += ["--seed", os.environ.get("QUORATE_SEED", "1"), "--request-timeout", "90"]
    command += ["--suppress-health-check", "all", "--no-color"]
    environment = {"SCHEMATHESIS_HOOKS": "schema_hooks", "UNUSED_PEER": f"127.0.0.1:{peer.getsockname()[1]}"}
    result = subprocess.run(command, cwd=work, env=os.environ | environment, check=False)
    wait_until_ready(cluster, "the cluster to serve after the test")
    if result.returncode:
        sys.exit(result.returncode)
