"""Nodes and clusters of `quorate serve` on loopback. tests/dev.py has the cluster that `quorate dev` supervises."""

import contextlib
import os
import pathlib
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from .client import Client, http
from .servers import Process, Servers
from .wait import TIMEOUT, UNAVAILABLE, until

QUORATE = pathlib.Path(os.getenv("QUORATE") or pathlib.Path(__file__).parents[2] / "target/release/quorate").resolve()
# The data directories in tests/released/ were written with this secret.
SECRET = "the-secret-of-the-released-sets"
LEADER_TIMEOUT = 120


class Ports(NamedTuple):
    resp: int
    admin: int
    peer: int

    @staticmethod
    def of(number: int) -> "Ports":
        """The default ports of a node. The data directories in tests/released/ record these peer ports."""
        return Ports(14400 + number, 14410 + number, 14420 + number)


class Node(Process):
    """One node, with the data directory NAME-NUMBER. Later flags override earlier ones."""

    def __init__(
        self,
        servers: Servers,
        binary: str | pathlib.Path,
        number: int,
        *flags: Any,
        name: str = "node",
        ports: Callable[[int], Ports] = Ports.of,
        has_secret: bool = True,
    ):
        self.number, self.ports = number, ports(number)
        self.port, self.url = self.ports.resp, f"http://127.0.0.1:{self.ports.admin}"
        self.directory = servers.directory / f"{name}-{number}"
        options = [f"--{kind}-bind=127.0.0.1:{port}" for kind, port in self.ports._asdict().items()]
        if has_secret:
            options.append(f"--secret-file={self.secret_file(servers)}")
        super().__init__(servers, self.directory.name, binary, "serve", "--data-dir", self.directory, *options, *flags)

    @staticmethod
    def secret_file(servers: Servers) -> pathlib.Path:
        path = servers.directory / "secret"
        if not path.exists():
            path.touch(0o600)
            path.write_text(SECRET)
        return path

    def client(self, password: str | None = None, timeout: float = 30) -> Client:
        return Client(self.port, password, timeout=timeout)

    def api(self, path: str, method: str = "GET", body: object = None, **options: Any) -> Any:
        return http(self.url + path, method, body, **options)

    def wait_until_ready(self) -> None:
        """Waits until the node serves clients, and has applied the committed entries."""

        def is_ready() -> bool:
            self.check()
            self.api("/readyz")
            cluster = self.api("/v1/cluster")
            reports = (node["report"] for node in cluster["nodes"].values() if node["number"] == self.number)
            applied = (next(reports, None) or {}).get("applied")
            # Under load, a node is always a few entries behind.
            return applied is not None and applied >= cluster["committed"] - 8

        until(f"{self.name} to become ready", is_ready, TIMEOUT, UNAVAILABLE, self.last_lines)


class Cluster:
    """Starts nodes 1 to `size` as a new cluster. `cluster[1]` is node 1, and `options` are those of `Node`.

    Nodes connect to each other's peer port plus `peer_offset`, where a relay may listen.
    """

    def __init__(
        self,
        servers: Servers,
        binary: str | pathlib.Path,
        *flags: Any,
        size: int = 3,
        ports: Callable[[int], Ports] = Ports.of,
        peer_offset: int = 0,
        **options: Any,
    ):
        peers = {number: f"127.0.0.1:{ports(number).peer + peer_offset}" for number in range(1, size + 1)}
        self.peers = ",".join(f"{number}={address}" for number, address in peers.items())
        self.servers, self.nodes = servers, []
        for number, address in peers.items():
            member = [f"--node={number}", f"--peers={self.peers}"]
            if peer_offset:
                member.append(f"--announce-peer={address}")
            self.nodes.append(Node(servers, binary, number, *member, *flags, ports=ports, **options))

    def __getitem__(self, number: int) -> Node:
        return {node.number: node for node in self.nodes}[number]

    def __iter__(self) -> Iterator[Node]:
        return iter(self.nodes)

    def wait_until_ready(self) -> None:
        for node in self:
            node.wait_until_ready()

    def leader(self) -> Node:
        """Waits until all nodes report that they are ready, and returns the leader."""

        def find() -> Node | None:
            self.servers.check()
            members = self[1].api("/v1/cluster", timeout=3)["nodes"].values()
            if sum(1 for member in members if (member.get("report") or {}).get("ready")) != len(self.nodes):
                return None
            return next((self[member["number"]] for member in members if member["role"] == "leader"), None)

        return until("a leader and all nodes to be ready", find, LEADER_TIMEOUT, (OSError, ValueError))

    def roles(self) -> list[Node]:
        """The leader, and then its followers."""
        leader = self.leader()
        return [leader, *(node for node in self if node is not leader)]


@contextlib.contextmanager
def three_nodes(directory: pathlib.Path | None, *flags: Any) -> Iterator[list[Node]]:
    """Runs a cluster of the binary under test, and yields its nodes once they are ready."""
    with Servers(directory) as servers:
        cluster = Cluster(servers, QUORATE, *flags)
        cluster.wait_until_ready()
        yield cluster.nodes
