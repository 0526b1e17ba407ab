"""Starts, loads and ends the servers that the scripts of this folder measure. Needs nothing but Python."""

import json
import os
import pathlib
import socket
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Self

NODES = (1, 2, 3)
START_MAX = 120
FEATURE_LEVEL_TIMEOUT = 15
# What the threads of a node do, by their names.
THREADS = {"tokio-rt-worker": "connections", "quorate-raft": "consensus", "quorate-log": "log"}


def table(head: list[str], rows: list[list[str]]) -> str:
    return "\n".join(f"| {' | '.join(row)} |" for row in (head, ["---"] * len(head), *rows))


def ask(port: int, request: str) -> str:
    """What a Redis answers to one line, or nothing if it cannot be reached."""
    try:
        with socket.create_connection(("127.0.0.1", port), 2) as connection:
            connection.sendall(request.encode() + b"\r\n")
            return connection.recv(1 << 16).decode(errors="replace")
    except OSError:
        return ""


def wait_for(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + START_MAX
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"{what} did not come up in {START_MAX} s")
        time.sleep(0.1)


def bench(program: str, port: int, *options: str) -> dict[str, Any]:
    """The JSON result of `quorate bench` against this port."""
    line = [program, "bench", f"127.0.0.1:{port}", "--json", *options]
    said = subprocess.run(line, capture_output=True, text=True, check=False)
    if said.returncode:
        sys.exit(f"{' '.join(line)}: {said.stderr or said.stdout}")
    return json.loads(said.stdout)


@dataclass
class Figure:
    """What a load of a second or so has shown."""

    # Requests a second.
    rate: float
    # Microseconds, the median.
    delay: float
    # Microseconds of processor time for a request, of all its servers.
    work: float


class Servers:
    """Processes that end with the block that they are used in."""

    def __init__(self, folder: pathlib.Path):
        self.folder = folder
        self.processes: dict[str, subprocess.Popen] = {}
        # Additional environment variables of the processes that start from now on.
        self.variables: dict[str, str] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes.values():
            process.terminate()
        for process in self.processes.values():
            process.wait()

    def start(self, name: str, command: list[str]) -> subprocess.Popen:
        assert name not in self.processes, f"{name} runs"
        with open(self.folder / f"{name}.log", "w") as log:
            variables = os.environ | self.variables
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=variables)
        self.processes[name] = process
        return process

    def stop(self, name: str) -> None:
        process = self.processes.pop(name)
        process.terminate()
        process.wait()

    def check(self) -> None:
        """Ends the program if a server has ended."""
        for name, process in self.processes.copy().items():
            if process.poll() is not None:
                lines = (self.folder / f"{name}.log").read_text().splitlines()
                sys.exit("\n".join([f"{name} has ended; is its port taken?", *lines[-5:]]))

    def work(self, names: list[str]) -> float:
        """The processor time that these have taken, in seconds."""
        ticks = 0
        for name in names:
            stat = pathlib.Path(f"/proc/{self.processes[name].pid}/stat").read_text()
            fields = stat.rpartition(")")[2].split()
            ticks += int(fields[11]) + int(fields[12])
        return ticks / os.sysconf("SC_CLK_TCK")

    def load(self, program: str, port: int, names: list[str], seconds: float, *options: str) -> Figure:
        """What `quorate bench` finds of the servers of these names, one of which listens at this port."""
        before = self.work(names)
        total = bench(program, port, "-d", f"{round(seconds * 1000)}ms", *options)["total"]
        work = (self.work(names) - before) / total["ok"]
        return Figure(total["per_second"], total["delays"]["p50"] * 1e3, work * 1e6)


def redis(servers: Servers, program: str, port: int, *options: str) -> str:
    name = f"redis-{port}"
    home = servers.folder / name
    home.mkdir()
    alone = ["--port", str(port), "--bind", "127.0.0.1", "--dir", str(home), "--save", "", "--loglevel", "warning"]
    servers.start(name, [program, *alone, *options])
    wait_for(name, lambda: servers.check() or "PONG" in ask(port, "PING"))
    return name


def replicated(servers: Servers, port: int, sync: str, relay_offset: int = 0) -> list[str]:
    """A primary on this port, and replicas on the next two, which connect to the port plus `relay_offset`."""
    file = ["--appendonly", "yes", "--appendfsync", sync, "--repl-diskless-sync-delay", "0"]
    names = [redis(servers, "redis-server", port, *file)]
    primary = ["--replicaof", "127.0.0.1", str(port + relay_offset)]
    for replica in (port + 1, port + 2):
        names.append(redis(servers, "redis-server", replica, *file, *primary))
    wait_for("replication", lambda: ask(port, "INFO replication").count("state=online") == 2)
    return names


class Cluster:
    """Nodes of Quorate; the ports of a node are 3 apart: clients, admin API, other nodes.

    Nodes connect to each other's peer port plus `peer_offset`, where a relay may listen.
    """

    def __init__(
        self,
        servers: Servers,
        program: str,
        port: int,
        *options: str,
        name: str = "node",
        nodes: tuple[int, ...] = NODES,
        peer_offset: int = 0,
    ):
        self.servers, self.port, self.name, self.nodes = servers, port, name, nodes
        peers = ",".join(f"{node}=127.0.0.1:{self.at(node) + 2 + peer_offset}" for node in nodes)
        for node in nodes:
            binds = [f"--{name}-bind=127.0.0.1:{self.at(node) + i}" for i, name in enumerate(("resp", "admin", "peer"))]
            if peer_offset:
                binds.append(f"--announce-peer=127.0.0.1:{self.at(node) + 2 + peer_offset}")
            command = [program, "serve", "--node", str(node), "--peers", peers, *binds, *options]
            servers.start(f"{name}-{node}", [*command, "--data-dir", str(servers.folder / f"{name}-{node}")])

    def at(self, node: int) -> int:
        return self.port + 3 * (node - 1)

    def pid(self, node: int) -> int:
        return self.servers.processes[f"{self.name}-{node}"].pid

    def names(self) -> list[str]:
        return [f"{self.name}-{node}" for node in self.nodes]

    def configure(self, setting: str, value: str) -> None:
        """Changes a cluster setting. A new cluster rejects a recent setting until it has raised its feature level."""
        deadline = time.monotonic() + FEATURE_LEVEL_TIMEOUT
        while not (reply := ask(self.at(1), f"CONFIG SET {setting} {value}")).startswith("+OK"):
            if time.monotonic() > deadline:
                sys.exit(f"CONFIG SET {setting} {value} failed: {reply.strip()}")
            time.sleep(0.1)

    def leader(self) -> int:
        """Waits until all nodes serve, and says which of them leads."""
        leaders: list[int] = []

        def serves() -> bool:
            self.servers.check()
            try:
                with urllib.request.urlopen(f"http://127.0.0.1:{self.at(1) + 1}/v1/cluster", timeout=3) as answer:
                    nodes = json.load(answer)["nodes"].values()
            except (OSError, ValueError):
                return False
            leaders[:] = [node["number"] for node in nodes if node["role"] == "leader"]
            ready = sum(1 for node in nodes if (node.get("report") or {}).get("ready"))
            return bool(leaders) and ready == len(self.nodes)

        wait_for("the cluster", serves)
        return leaders[0]
