"""Nodes of either version, a real Redis, and a client whose replies can be compared."""

import contextlib
import os
import pathlib
import subprocess
from collections.abc import Iterable, Iterator
from typing import Any

from harness import UNAVAILABLE, Client, Cluster, Node, Ports, Redis, Servers, until

# Generous, so that no leader changes on a busy machine.
FLAGS = ["--election=3s", "--threads=2"]
REDIS_PORT = 14400
# Clients detect features by this text.
UNKNOWN_COMMAND = "-ERR unknown command"


class Connection(Client):
    """Reads RESP2 and RESP3. A reply keeps its type's marker. An error keeps only its code, because texts may change."""

    def __call__(self, *command: object) -> Any:
        self.send(*command)
        return self.reply()

    def reply(self) -> Any:
        marker = self.stream.peek(1)[:1].decode()
        if marker in ("+", ":", "$", ""):
            value = super().reply()
            return value if not isinstance(value, bytes) else marker + value.decode("latin-1")
        text = self.stream.readline()[1:-2].decode("latin-1")
        if marker == "-":
            return UNKNOWN_COMMAND if text.startswith(UNKNOWN_COMMAND[1:]) else "-" + text.split(" ")[0]
        if marker == "=":
            return marker + self.stream.read(int(text) + 2)[:-2].decode("latin-1")
        if marker in "*~>" and text != "-1":
            return [marker, *(self.reply() for _ in range(int(text)))]
        if marker == "%":
            return [marker, *([self.reply(), self.reply()] for _ in range(int(text)))]
        return marker + text


def is_error(reply: Any) -> bool:
    return isinstance(reply, str) and reply.startswith("-")


def start_redis(servers: Servers, *flags: Any) -> Redis:
    return Redis(servers, REDIS_PORT, *flags, binary=os.environ["REDIS"])


def preload(servers: Servers, source: pathlib.Path, *flags: str) -> None:
    """Compiles a library, and loads it into the servers that start from now on."""
    library = servers.directory / f"{source.stem}.so"
    subprocess.run(["cc", "-shared", "-fPIC", *flags, "-o", library, source], check=True)
    servers.environment["LD_PRELOAD"] = str(library)


def wait_for_feature_level(cluster: Cluster) -> None:
    """Waits until the cluster uses all features of its binary."""

    def has_risen(node: Node) -> bool:
        status = node.api("/v1/cluster")
        reports = [member["report"] or {"feature_level": 0} for member in status["nodes"].values()]
        return all(report.get("feature_level") == status.get("feature_level") for report in reports)

    cluster.wait_until_ready()
    until("the feature level to rise", lambda: all(map(has_risen, cluster)), retry=UNAVAILABLE)


def separate_nodes(servers: Servers, binary: pathlib.Path, names: Iterable[str], *flags: str) -> dict[str, Node]:
    """Starts a cluster of one node for each name, all at once."""
    clusters = {}
    for index, name in enumerate(names):
        options = {"size": 1, "name": f"cluster-{index}", "ports": lambda _, index=index: Ports.of(100 * index)}
        clusters[name] = Cluster(servers, binary, *FLAGS, "--segment-bytes=8mb", *flags, **options)
    for cluster in clusters.values():
        wait_for_feature_level(cluster)
    return {name: cluster[1] for name, cluster in clusters.items()}


@contextlib.contextmanager
def single_nodes(release: pathlib.Path, subject: pathlib.Path) -> Iterator[tuple[Node, Node]]:
    """Runs two clusters of one node each."""
    with Servers() as servers:
        old = Cluster(servers, release, *FLAGS, size=1, name="release")
        new = Cluster(servers, subject, *FLAGS, size=1, name="subject", ports=lambda number: Ports.of(number + 100))
        wait_for_feature_level(old)
        wait_for_feature_level(new)
        yield old[1], new[1]
