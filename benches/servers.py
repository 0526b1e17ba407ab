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
from typing import Self

NODES = (1, 2, 3)
START_MAX = 120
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
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.processes[name] = process
        return process

    def check(self) -> None:
        """Ends the program if a server has ended."""
        for name, process in self.processes.items():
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
        line = [program, "bench", f"127.0.0.1:{port}", "--json", "-d", f"{round(seconds * 1000)}ms", *options]
        said = subprocess.run(line, capture_output=True, text=True, check=False)
        if said.returncode:
            sys.exit(f"{names[0]}: {said.stderr}")
        total = json.loads(said.stdout)["total"]
        work = (self.work(names) - before) / total["ok"]
        return Figure(total["per_second"], total["delays"]["p50"] * 1e3, work * 1e6)


class Cluster:
    """Nodes of Quorate; the ports of a node are 3 apart: clients, admin API, other nodes."""

    def __init__(
        self,
        servers: Servers,
        program: str,
        port: int,
        *options: str,
        name: str = "node",
        nodes: tuple[int, ...] = NODES,
    ):
        self.servers, self.port, self.name, self.nodes = servers, port, name, nodes
        peers = ",".join(f"{node}=127.0.0.1:{self.at(node) + 2}" for node in nodes)
        for node in nodes:
            binds = [f"--{name}-bind=127.0.0.1:{self.at(node) + i}" for i, name in enumerate(("resp", "admin", "peer"))]
            command = [program, "serve", "--node", str(node), "--peers", peers, *binds, *options]
            servers.start(f"{name}-{node}", [*command, "--data-dir", str(servers.folder / f"{name}-{node}")])

    def at(self, node: int) -> int:
        return self.port + 3 * (node - 1)

    def pid(self, node: int) -> int:
        return self.servers.processes[f"{self.name}-{node}"].pid

    def names(self) -> list[str]:
        return [f"{self.name}-{node}" for node in self.nodes]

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
