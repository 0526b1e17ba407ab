"""The server of a mixed scenario: a follower in the production profile, or a Redis with the same user.

A scenario sends its requests while nothing can commit. So the server's limits decide their order, and not the speed of
the binary or of the machine.
"""

import contextlib
import fcntl
import functools
import pathlib
import re
import sys
import time
from collections.abc import Callable, Iterator
from typing import NamedTuple

import bulk_jobs
import counts
from checks import Results, Scenario, Spoiled
from clients import Caller
from harness import Client, Node, Redis, Servers, until
from harness.production import MEMORY_BYTES, ProductionCluster
from harness.users import PASSWORD, USER, recommended_users
from nodes import start_redis, wait_for_feature_level

BASE_PORT = 14401
# In seconds. A longer stall could start an election.
STALL_MAX = 6
SETTINGS = ["election=10s", "hold-max=60s", "threads=2", "segment-bytes=8mb"]
# Holds the requests of any job, so that they all arrive although the server does not read them.
SOCKET_BUFFER_BYTES = 4 << 20
# The ioctl for the bytes that a socket has not sent yet.
SIOCOUTQNSD = 0x894B


class Deployed(NamedTuple):
    server: Node | Redis
    # Nothing commits while these are paused.
    quorum: list[Node] | list[Redis]

    def connect(self) -> Caller:
        caller = Caller(self.server.port)
        caller("AUTH", USER, PASSWORD)
        return caller

    @contextlib.contextmanager
    def stalled(self) -> Iterator[None]:
        start = time.monotonic()
        with contextlib.ExitStack() as stack:
            for process in self.quorum:
                process.pause()
                stack.callback(process.resume)
            yield
        if (duration := time.monotonic() - start) > STALL_MAX:
            raise Spoiled(f"a stall took {duration:.1f} s")

    def submit(self, client: Client, requests: bytes) -> None:
        """Sends requests during a stall, and waits until the server has taken as many as it will."""
        client.socket.sendall(requests)
        until("the requests to arrive", lambda: not unsent_bytes(client))
        self.wait_until_idle()

    def wait_until_idle(self) -> None:
        until(f"{self.server.name} to be idle", lambda: is_idle(self.server.pid))


def scenario(name: str, measure: Callable[[Deployed], Results], memory_bytes: int = MEMORY_BYTES) -> Scenario:
    observe = functools.partial(on_follower, measure=measure, memory_bytes=memory_bytes)
    return Scenario(f"mixed/{name}", observe, functools.partial(on_redis, measure), counts.pair)


def on_follower(binary: pathlib.Path, measure: Callable[[Deployed], Results], memory_bytes: int) -> Results:
    enlarge_socket_buffers()
    with Servers() as servers:
        cluster = ProductionCluster(servers, binary, BASE_PORT, *SETTINGS, memory_bytes=memory_bytes)
        wait_for_feature_level(cluster)
        leader, follower, other = cluster.roles()
        yield from measure(prepared(Deployed(follower, [leader, other])))
        if cluster.leader() is not leader:
            raise Spoiled("the leader has changed")
        cluster.deployment.check_no_denials()


def on_redis(measure: Callable[[Deployed], Results]) -> Results:
    """Redis has no limit for its process. `maxmemory` is no substitute, because it counts unread replies as data."""
    enlarge_socket_buffers()
    with Servers() as servers:
        redis = start_redis(servers)
        with Client(redis.port) as admin:
            admin("ACL", "SETUSER", USER, f">{PASSWORD}", *recommended_users()[USER])
        yield from measure(prepared(Deployed(redis, [redis])))


def enlarge_socket_buffers() -> None:
    """Applies to new listeners and their connections, and only in the observer's own network namespace."""
    for name in ("tcp_rmem", "tcp_wmem"):
        pathlib.Path("/proc/sys/net/ipv4", name).write_text(f"4096 {SOCKET_BUFFER_BYTES} {SOCKET_BUFFER_BYTES}")


def prepared(deployed: Deployed) -> Deployed:
    with deployed.connect() as client:
        bulk_jobs.load(client)
    return deployed


def unsent_bytes(client: Client) -> int:
    return int.from_bytes(fcntl.ioctl(client.socket, SIOCOUTQNSD, bytes(4)), sys.byteorder)


def is_idle(pid: int) -> bool:
    """A thread that waits for a CPU counts as running. One that ran between two looks has more context switches."""

    def look() -> list[str]:
        statuses = "".join(path.read_text() for path in pathlib.Path(f"/proc/{pid}/task").glob("*/status"))
        return re.findall(r"(?:State|ctxt_switches):\s+(\w+)", statuses)

    try:
        first = look()
        return not {"R", "D"} & set(first) and first == look()
    except (FileNotFoundError, ProcessLookupError):
        # A thread has just ended.
        return False
