"""What config.py and way_back.py share: a node with a password, a Redis, and the command line."""

import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator

from harness import QUORATE, Client, Cluster, ErrorReply, Ports, Redis, Servers

BASE_PORT = int(os.getenv("BASE_PORT", "16470"))
NODE_PORT, REDIS_PORT = BASE_PORT, BASE_PORT + 3
# Every password in these suites ends like this, so that none can appear in the output unnoticed.
SECRET = "-s3cret"
OWN = "cluster" + SECRET
NODE = f"127.0.0.1:{NODE_PORT}"
REDIS = f"127.0.0.1:{REDIS_PORT}"


def binaries() -> list[list[str]]:
    """The name and the binary of each server on the command line."""
    return [argument.split("=", 1) for argument in sys.argv[1:]]


@contextlib.contextmanager
def node(password: str | None = OWN) -> Iterator[tuple[Servers, Client]]:
    """A new cluster of one node whose password comes from `requirepass-file`, and a client of it."""
    with Servers() as servers:
        file = servers.directory / "password"
        file.touch(0o600)
        file.write_text(password or "")
        flags = [f"--requirepass-file={file}"] if password else []
        ports = Ports(NODE_PORT, BASE_PORT + 1, BASE_PORT + 2)
        Cluster(servers, QUORATE, *flags, size=1, ports=lambda _: ports).wait_until_ready()
        yield servers, Client(NODE_PORT, password)


@contextlib.contextmanager
def redis(binary: str, *flags: object) -> Iterator[tuple[Redis, Client]]:
    with Servers() as servers:
        yield Redis(servers, REDIS_PORT, *flags, binary=binary), Client(REDIS_PORT)


def major_version(client: Client) -> int:
    return int(client("INFO", "server").split(b"redis_version:")[1].split(b".")[0])


def quorate(*arguments: object, status: int = 0, password: str = OWN) -> tuple[dict, str]:
    """Runs a command with the cluster's password. Returns its last event, and the text of all events."""
    done = subprocess.run(
        [QUORATE, *map(str, arguments), "--json"],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        env={**os.environ, "QUORATE_PASSWORD": password},
        timeout=120,
        check=False,
    )
    assert done.returncode == status and SECRET not in done.stdout + done.stderr, done
    events = [json.loads(line) for line in done.stdout.splitlines()]
    return events[-1], "\n".join(event.get("text", "") for event in events)


def error_of(client: Client, *command: object) -> str:
    """The error reply to a command, or an empty string."""
    try:
        client(*command)
    except ErrorReply as error:
        return str(error)
    return ""
