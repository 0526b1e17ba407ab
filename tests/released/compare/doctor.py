"""The doctor's exit status beside light traffic.

Each kind of traffic has its own node, because the successes of one would hide the errors of another.
"""

import json
import pathlib
import subprocess
import time

from checks import Results, Scenario, Spoiled
from clients import Caller
from commands import split
from harness import Node, Servers, call
from nodes import separate_nodes

PASSWORD = "a-password-of-this-suite"
LOGIN = f"AUTH {PASSWORD}"
# The requests of a client that connects once per second. Only the wrong password is an outage.
TRAFFIC = {
    "a health check": ["PING"],
    "reads and writes": [LOGIN, "INCR visits", "GET visits"],
    "a poller of missing keys": [LOGIN, "RENAME buffer taken", "XINFO GROUPS events"],
    "a script's own error": [LOGIN, "EVAL \"return redis.error_reply('ERR the lock is taken')\" 0"],
    "NOAUTH before a login": ["INFO server", LOGIN, "INFO server"],
    "a wrong password": ["AUTH outdated", "INCR visits"],
}
# The doctor judges the last 25 s.
TRAFFIC_SECONDS = 26


def observe(binary: pathlib.Path) -> Results:
    with Servers() as servers:
        nodes = separate_nodes(servers, binary, TRAFFIC)
        for node in nodes.values():
            call(node.port, "CONFIG", "SET", "requirepass", PASSWORD)

        def send_traffic() -> None:
            for name, node in nodes.items():
                with Caller(node.port) as caller:
                    for line in TRAFFIC[name]:
                        caller.post(split(line))
                        caller.reply()

        for _ in range(TRAFFIC_SECONDS):
            send_traffic()
            time.sleep(1)
        for name, node in nodes.items():
            send_traffic()
            yield f"doctor beside {name}", exit_status(binary, node)


def exit_status(binary: pathlib.Path, node: Node) -> int:
    """Status 1 counts only with a warning about requests. Other warnings depend on the machine's disk and load."""
    command = [binary, "doctor", "--json", "--url", node.url]
    done = subprocess.run(command, env=node.servers.environment, stdout=subprocess.PIPE, timeout=120, check=False)
    severities = {finding["id"]: finding["severity"] for finding in json.loads(done.stdout)["findings"]}
    if severities.get("slow-fsync") == "critical":
        raise Spoiled("the disk has stalled")
    return 0 if done.returncode == 1 and "requests-failing" not in severities else done.returncode


CHECK = Scenario("doctor", observe)
