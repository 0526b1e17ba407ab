"""Emulates the network and disk latency of an environment in user space, and measures the result. Needs a C compiler.

Traffic between hosts passes through environments/relay.c, and the servers preload environments/slow_fsync.c.
Run as a script, this file prints the median latency of a durable write to the given file, in µs.
"""

import mmap
import os
import pathlib
import socket
import statistics
import subprocess
import sys
import time
from dataclasses import dataclass

from harness import UNAVAILABLE, Cluster, Process, call, until
from servers import START_TIMEOUT, Testbed

SOURCES = pathlib.Path(__file__).resolve().parent / "environments"
SOCKETS = pathlib.Path("/proc/net/tcp")
# The relay serves this many ports, each at this distance from the server's own. The last one is for the probe.
PORTS, RELAY_OFFSET = 50, 200
FEATURE_LEVEL_TIMEOUT = 15
BLOCK, PROBES, CALIBRATIONS = 4096, 40, 5


@dataclass(frozen=True)
class Environment:
    title: str
    round_trip_us: int = 0
    fsync_min_us: int = 0
    fsync_extra_us: int = 0

    def fsync_floor_us(self) -> int:
        return max(self.fsync_min_us, self.fsync_extra_us)


ENVIRONMENTS = {
    "local": Environment("Local"),
    "slow-disk": Environment("Slow disk", fsync_extra_us=2000),
    "data-centre": Environment("One data centre", round_trip_us=200, fsync_min_us=1000),
    "three-zones": Environment("Three zones", round_trip_us=1000, fsync_min_us=2000),
}


def durable_write_us(path: pathlib.Path, count: int = PROBES) -> float:
    """The median latency of an append, made as Quorate's log makes it."""
    path.write_bytes(bytes(BLOCK * count))
    file = os.open(path, os.O_WRONLY | os.O_DIRECT | os.O_DSYNC)
    os.fsync(file)
    times = []
    with mmap.mmap(-1, BLOCK) as block:
        for number in range(count):
            began = time.perf_counter()
            os.pwrite(file, block, number * BLOCK)
            times.append(time.perf_counter() - began)
    os.close(file)
    return statistics.median(times) * 1e6


def connections_to(port: int) -> int:
    """The number of established TCP connections to this port."""
    rows = (row.split() for row in SOCKETS.read_text().splitlines()[1:])
    return sum(remote.endswith(f":{port:04X}") and state == "01" for _, _, remote, state, *_ in rows)


class Conditions:
    """Applies an environment to the servers that start from now on, on `PORTS` ports from `port`."""

    def __init__(self, servers: Testbed, environment: Environment, port: int):
        self.servers, self.environment, self.port = servers, environment, port
        # A connection to a server's port plus this offset crosses the emulated network.
        self.offset = RELAY_OFFSET if environment.round_trip_us else 0
        if environment.round_trip_us:
            relay = self.compile("relay")
            nominal = environment.round_trip_us / 2
            uncalibrated = self.start_relay(relay, nominal)
            # The relay's own wake-ups and system calls count towards the round trip.
            overhead = min(self.round_trip_us() for _ in range(CALIBRATIONS)) / 2 - nominal
            uncalibrated.stop()
            self.start_relay(relay, max(nominal - overhead, nominal / 4))
        if environment.fsync_floor_us():
            servers.environment |= {
                "LD_PRELOAD": self.compile("slow_fsync", "-shared", "-fPIC"),
                "FSYNC_MIN_US": str(environment.fsync_min_us),
                "FSYNC_EXTRA_US": str(environment.fsync_extra_us),
            }

    def compile(self, name: str, *options: str) -> str:
        output = str(self.servers.directory / name)
        subprocess.run(["cc", "-O2", "-Wall", "-Wextra", *options, "-o", output, SOURCES / f"{name}.c"], check=True)
        return output

    def start_relay(self, relay: str, delay_us: float) -> Process:
        process = Process(self.servers, "relay", relay, round(delay_us * 1e3), self.port, PORTS, self.offset)
        last = f":{self.port + PORTS - 1 + self.offset:04X} 00000000:0000 0A"
        until("the relay to listen", lambda: self.servers.check() or last in SOCKETS.read_text(), START_TIMEOUT)
        return process

    def cluster(self, program: str, port: int, *options: str, name: str = "node", level: str = "disk") -> Cluster:
        """Three nodes that serve at this `acknowledge` level, and reach each other over the emulated network."""
        cluster = self.servers.cluster(program, port, *options, name=name, peer_offset=self.offset)
        cluster.leader()
        if level != "disk":
            # A new cluster rejects the setting until it has raised its feature level.
            command = ("CONFIG", "SET", "acknowledge", level)
            until(f"level {level}", lambda: call(port, *command, timeout=2), FEATURE_LEVEL_TIMEOUT, UNAVAILABLE)
        self.check_relayed([node.ports.peer for node in cluster])
        return cluster

    def check_relayed(self, ports: list[int]) -> None:
        """Fails unless these ports have connections, all of them through the relay."""

        def is_relayed() -> bool:
            relayed = [connections_to(port + self.offset) for port in ports]
            return any(relayed) and relayed == [connections_to(port) for port in ports]

        until(f"relayed replication on ports {ports}", is_relayed, START_TIMEOUT)

    def round_trip_us(self) -> float:
        """The median round trip of one byte between two hosts."""
        port = self.port + PORTS - 1
        times = []
        with (
            socket.create_server(("127.0.0.1", port)) as listener,
            socket.create_connection(("127.0.0.1", port + self.offset)) as client,
            listener.accept()[0] as server,
        ):
            for _ in range(PROBES):
                began = time.perf_counter()
                client.sendall(b"x")
                server.sendall(server.recv(1))
                client.recv(1)
                times.append(time.perf_counter() - began)
        return statistics.median(times) * 1e6

    def fsync_us(self) -> float:
        """The median latency of a durable write, in a process that is started like the servers."""
        command = [sys.executable, "-B", __file__, self.servers.directory / "fsync-probe"]
        environment = self.servers.environment | {"PYTHONPATH": os.pathsep.join(sys.path)}
        return float(subprocess.check_output(command, env=environment))


if __name__ == "__main__":
    print(durable_write_us(pathlib.Path(sys.argv[1])))
