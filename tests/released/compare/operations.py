"""What operators' scripts see of a cluster: HTTP responses, exit statuses, JSON output and the modes of files."""

import http.client
import json
import os
import pathlib
import re
import signal
import subprocess
from collections.abc import Iterator
from typing import Any

from checks import Probe, Scenario
from differences import ABSENT, shape
from harness import UNAVAILABLE, Cluster, Servers, until
from nodes import FLAGS, wait_for_feature_level

OTHER_USER = 4321
# METHOD PATH [BODY], in order. Node 1 receives them, and is the leader.
REQUESTS = [
    "GET /livez",
    "GET /readyz",
    "GET /v1/cluster",
    "GET /v1/cluster?_=1",
    "GET /v1/node",
    "GET /v1/settings",
    "GET /v1/missing",
    "DELETE /v1/cluster",
    "POST /v1/backups",
    "POST /v1/backups?_=1",
    'POST /v1/backups {"comment": "nightly"}',
    "GET /v1/backups/missing",
    "POST /v1/snapshots",
    "POST /v1/snapshots?_=1",
    'POST /v1/snapshots {"node": 2}',
    'POST /v1/snapshots {"node": 9}',
    'POST /v1/snapshots {"node": 2, "comment": "nightly"}',
    "POST /v1/snapshots {",
    'PUT /v1/nodes/3/drain {"reason": "kernel update"}',
    "DELETE /v1/nodes/3/drain?_=1",
    "DELETE /v1/nodes/3/drain",
    "PUT /v1/nodes/9/drain",
    "PUT /v1/nodes/x/drain",
    "POST /v1/nodes/2/promote",
    "POST /v1/nodes/9/promote",
    "DELETE /v1/nodes/9",
    "DELETE /v1/nodes?nodes=1,2,3",
    "POST /v1/nodes {}",
    'POST /v1/leader/transfer {"to": 1}',
    'POST /v1/leader/transfer {"to": 9}',
    "POST /v1/snapshots?node=9",
]
# The arguments of `quorate`, in order. They run in the cluster's directory.
COMMAND_LINES = [
    "version --json",
    "health --url http://{admin}",
    "health --live --url http://{admin}",
    "cluster status --json --url http://{admin}",
    "cluster status --url http://{admin}",
    "cluster status --unknown --url http://{admin}",
    "cluster snapshot --json --url http://{admin}",
    "cluster snapshot 9 --json --url http://{admin}",
    "cluster drain 3 --json --url http://{admin}",
    "cluster undrain 3 --json --url http://{admin}",
    "cluster promote 2 --json --url http://{admin}",
    "cluster promote 9 --json --url http://{admin}",
    "cluster remove 1 2 3 --json --url http://{admin}",
    "cluster transfer 1 --json --url http://{admin}",
    "backup backup --json --url http://{admin}",
    "backup backup --json --url http://{admin}",
    "backup backup --force --url http://{admin}",
    "verify backup --json",
    "verify secret --json",
    "verify missing",
    "restore backup --json --data-dir restored --node 1 --peers 1={peer} --secret-file secret",
    "restore backup --json --data-dir restored --node 1 --peers 1={peer} --secret-file secret",
    "export export.rdb --json --from {resp}",
    "import export.rdb --dry-run --json",
    "import export.rdb --json --to {resp}",
    "import export.rdb --on-conflict replace --json --to {resp}",
    "import secret --on-conflict replace --json --to {resp}",
    "bench {resp} --mix set=1,get=1 -c 1 -n 20 --json",
    "completions bash",
]
FILES = {"data directory": "node-1", "restored directory": "restored", "backup": "backup", "export": "export.rdb"}


def pair(old: dict[str, Any], new: dict[str, Any]) -> Iterator[Probe]:
    for name in old | new:
        before, after = old.get(name, ABSENT), new.get(name, ABSENT)
        yield name, ABSENT if is_unknown(before) and not is_unknown(after) else before, after


def is_unknown(result: Any) -> bool:
    """Whether a binary lacks the subcommand or the route."""
    return isinstance(result, dict) and (result.get("exit") == 2 or result.get("status") == 404)


def observe(binary: pathlib.Path) -> Iterator[tuple[str, Any]]:
    with Servers() as servers:
        rdb_file = servers.directory / "dump.rdb"
        rdb_file.touch()
        cluster = Cluster(servers, binary, *FLAGS, f"--rdb-file={rdb_file}")
        wait_for_feature_level(cluster)
        operator, first = Operator(binary, cluster), cluster[1]
        if cluster.leader() is not first:
            first.api("/v1/leader/transfer", "POST", {"to": 1})
        until("node 1 to lead", lambda: cluster.leader() is first)
        with first.client() as client:
            client.pipeline([["SET", "key", "value"], ["HSET", "hash", "field", 1]])
            for request in REQUESTS:
                yield f"http: {request}", operator.request(request)
            yield "metrics", dict.fromkeys(re.findall(r"^# TYPE (.*)", first.api("/metrics"), re.MULTILINE), "present")
            for number, line in enumerate(COMMAND_LINES):
                cluster.leader()
                yield f"command line: {line}{' (again)' if line in COMMAND_LINES[:number] else ''}", operator.run(line)
            client("SAVE")
            yield "mode: rdb-file", mode(rdb_file)
            for name, path in FILES.items():
                yield f"mode: {name}", mode(servers.directory / path)
            yield from operator.as_other_user("without a password")
            client("CONFIG", "SET", "requirepass", "a-password-of-this-suite")
            yield from operator.as_other_user("with a password")
            client("CONFIG", "SET", "requirepass", "")
        for node in (cluster[2], cluster[3]):
            node.stop(signal.SIGKILL)
        until("the quorum to be lost", lambda: operator.request("GET /readyz")["status"] == 503, retry=UNAVAILABLE)
        yield "without a quorum: health", operator.run("health --url http://{admin}")
        yield "without a quorum: health --live", operator.run("health --live --url http://{admin}")
        yield "without a quorum: cluster snapshot 1", operator.run("cluster snapshot 1 --url http://{admin}")
        line = "cluster snapshot 1 --url http://{admin}"
        yield "as another user, without a quorum: cluster snapshot 1", operator.run(line, OTHER_USER)
        first.stop(signal.SIGKILL)
        yield "without a node: health", operator.run("health --url http://{admin}")
        yield "without a node: cluster status", operator.run("cluster status --json --url http://{admin}")


def mode(path: pathlib.Path) -> str:
    return f"{path.stat().st_mode & 0o777:o}" if path.exists() else ABSENT


def parsed(text: str) -> Any:
    """The shape of the last JSON value in the text. Other text is for people, and may change."""
    for candidate in (text, *reversed(text.splitlines())):
        if candidate.startswith("{") and candidate.rstrip().endswith("}"):
            try:
                return shape(json.loads(candidate))
            except ValueError:
                continue
    return ABSENT


class Operator:
    """Sends requests and command lines to node 1."""

    def __init__(self, binary: pathlib.Path, cluster: Cluster):
        self.binary, self.servers, self.ports = binary, cluster.servers, cluster[1].ports

    def request(self, request: str) -> dict[str, Any]:
        method, path, body = [*request.split(" ", 2), None][:3]
        connection = http.client.HTTPConnection("127.0.0.1", self.ports.admin, timeout=60)
        connection.request(method, path, body, {"Content-Type": "application/json"} if body else {})
        with connection.getresponse() as response:
            content = parsed(response.read().decode())
            return {"status": response.status, "type": response.headers["Content-Type"], "json": content}

    def run(self, line: str, user: int | None = None) -> dict[str, Any]:
        arguments = line.format(**{name: f"127.0.0.1:{port}" for name, port in self.ports._asdict().items()}).split()
        # By its descriptor, because another user may not be able to enter the binary's directory.
        with open(self.binary, "rb") as binary:
            done = subprocess.run(
                ["quorate", *arguments],
                executable=f"/proc/self/fd/{binary.fileno()}",
                pass_fds=[binary.fileno()],
                cwd=self.servers.directory if user is None else os.sep,
                env=self.servers.environment,
                user=user,
                group=user,
                capture_output=True,
                text=True,
                timeout=120,
                check=False,
            )
        return {"exit": done.returncode, "json": parsed(done.stdout)}

    def as_other_user(self, situation: str) -> Iterator[tuple[str, Any]]:
        for line in ("health", "cluster status", "cluster snapshot 1"):
            yield f"as another user, {situation}: {line}", self.run(line + " --url http://{admin}", OTHER_USER)


CHECK = Scenario("operations", observe, pair=pair)
