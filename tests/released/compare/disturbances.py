"""Disturbances of three nodes, as the clients of one follower see them. Some have a counterpart on a single Redis.

Each disturbance is far shorter or far longer than the timeouts that it meets, so that the load of the machine decides
no result. The sleeps are the durations of the disturbances.
"""

import contextlib
import pathlib
import signal
import socket
import time
from collections.abc import Callable, Iterator
from typing import Any

import clients
from checks import Results, Scenario, Spoiled
from clients import Caller, Clients, Kind, all_but
from harness import UNAVAILABLE, Cluster, Node, Ports, Process, Redis, Relay, Servers, call, until
from nodes import FLAGS, preload, start_redis, wait_for_feature_level

SLOW_DISK = pathlib.Path(__file__).parents[2] / "monitoring/slow_disk.c"
RELAY_OFFSET = 100
# In seconds, as are all durations here.
SHORT_HOLD = 2
SHORT_PAUSE, SHORT_PAUSE_MAX = 0.7, 0.95
# Longer than the time for which a node may send the writes of a client that has left.
QUEUE_DURATION = 2.5
# The half-closing client waits three times for `hold-max`.
OUTAGE_DURATION = 4 * SHORT_HOLD + 1
LINK_LATENCY = 0.1
LARGE_VALUE_BYTES, LINK_BYTES_PER_SECOND = 4_000_000, 500_000
# With several batches in flight, timing would decide which requests wait in the node's queue.
ONE_BATCH = "--batches-in-flight-max=1"
BUSY_SCRIPT = "redis.call('SET', 'busy', 1) for i = 1, ARGV[1] do redis.call('INCRBYFLOAT', 'busy', 0.1) end"


class Stage:
    """The servers of one run: three nodes of a binary, or one Redis. Clients connect to `near`."""

    def __init__(self, servers: Servers, binary: pathlib.Path | None):
        self.servers, self.binary = servers, binary
        self.near: Node | Redis
        self.cluster: Cluster
        # The leader, and the other follower.
        self.others: list[Node] = []
        self.relays: dict[int, Relay] = {}

    def start(self, hold: int = 60, *flags: str, has_relays: bool = False) -> None:
        if not self.binary:
            durable = ["--appendonly", "yes", "--appendfsync", "always"]
            self.near = start_redis(self.servers, *durable, "--busy-reply-threshold", hold * 1000)
            return
        for number in (1, 2, 3) if has_relays else ():
            self.relays[number] = Relay(Ports.of(number).peer + RELAY_OFFSET, Ports.of(number).peer)
        flags = (*FLAGS, f"--hold-max={hold}s", "--segment-bytes=8mb", *flags)
        self.cluster = Cluster(self.servers, self.binary, *flags, peer_offset=RELAY_OFFSET if has_relays else 0)
        wait_for_feature_level(self.cluster)
        leader, self.near, follower = self.cluster.roles()
        self.others = [leader, follower]
        until("a first write", lambda: call(self.near.port, "INCR", "started"), retry=UNAVAILABLE)

    def slow_down_loading(self, duration: int) -> None:
        """Makes the next start of Redis take this long."""
        call(self.near.port, "EVAL", "for i = 1, 100 do redis.call('SETRANGE', i, 2000, 'x') end", 0)
        # Redis serves its clients after each 1024 bytes of the file.
        call(self.near.port, "CONFIG", "SET", "rdbcompression", "no")
        call(self.near.port, "SAVE")
        self.near.command += ["--appendonly", "no", "--key-load-delay", str(duration * 10_000)]
        self.near.command += ["--loading-process-events-interval-bytes", "1024"]

    def connect(self, kinds: list[Kind]) -> Clients:
        connected = Clients(self.near.port, kinds)
        # A server accepts connections in order, so it has accepted the others by the time of this reply.
        call(self.near.port, "INCR", "connected")
        return connected

    def connect_at_start(self, kinds: list[Kind]) -> Clients:
        """Connects as soon as the server reads its port. Before that, it cannot see how long a client waits."""
        address = ("127.0.0.1", self.near.port)
        until("the port to open", lambda: socket.create_connection(address).close() is None, retry=UNAVAILABLE)
        if isinstance(node := self.near, Node):
            until("the node to accept connections", lambda: node.api("/livez") is not None, retry=UNAVAILABLE)
        return Clients(self.near.port, kinds)


@contextlib.contextmanager
def paused(*processes: Process) -> Iterator[None]:
    for process in processes:
        process.pause()
    yield
    for process in processes:
        process.resume()


def sleep_until(moment: float) -> None:
    time.sleep(max(0, moment - time.monotonic()))


def short_pause(stage: Stage, kinds: list[Kind]) -> dict[str, Any]:
    stage.start()
    connected, start = stage.connect(kinds), time.monotonic()
    with paused(stage.near):
        connected.send()
        sleep_until(start + SHORT_PAUSE)
    if (duration := time.monotonic() - start) > SHORT_PAUSE_MAX:
        raise Spoiled(f"a pause of {SHORT_PAUSE} s took {duration:.1f} s")
    return connected.results()


def long_pause(stage: Stage, kinds: list[Kind]) -> dict[str, Any]:
    """The other nodes continue, so the writes of the paused node are late."""
    stage.start(SHORT_HOLD)
    connected = stage.connect(kinds)
    with paused(stage.near):
        connected.send()
        time.sleep(3 * SHORT_HOLD)
    # A node takes the requests that closely follow a pause to be as old as the pause.
    time.sleep(SHORT_HOLD)
    return connected.results()


def leader_restart(stage: Stage, kinds: list[Kind]) -> dict[str, Any]:
    """The leader crashes with the requests unread."""
    stage.start(60, "--election=500ms")
    connected, (leader, _) = stage.connect(kinds), stage.others
    if stage.cluster.leader() is not leader:
        raise Spoiled("the leader has changed by itself")
    leader.pause()
    connected.send()
    leader.stop(signal.SIGKILL)
    start = time.monotonic()
    until("a new leader", lambda: stage.near.api("/v1/cluster")["leader"] not in (None, leader.number))
    if (duration := time.monotonic() - start) > SHORT_PAUSE_MAX:
        raise Spoiled(f"the failover took {duration:.1f} s")
    leader.start()
    return connected.results()


def quick_restart(stage: Stage, kinds: list[Kind]) -> dict[str, Any]:
    """The requests arrive a moment before the node has caught up."""
    stage.start(60, "--election=10s")
    stage.near.stop()
    with paused(*stage.others):
        stage.near.start()
        connected = stage.connect_at_start(kinds)
        connected.send()
        time.sleep(0.2)
    return connected.results()


def slow_restart(stage: Stage, kinds: list[Kind]) -> dict[str, Any]:
    """The node waits for its peers, and Redis loads its data, for longer than requests are held."""
    stage.start()
    if not stage.binary:
        stage.slow_down_loading(OUTAGE_DURATION)
    stage.near.stop()
    with paused(*stage.others):
        stage.near.start()
        connected = stage.connect_at_start(kinds)
        connected.send()
        time.sleep(OUTAGE_DURATION)
    return connected.results()


def no_quorum(stage: Stage, kinds: list[Kind]) -> dict[str, Any]:
    """The other two nodes are down for longer than `hold-max`. The counterpart is a Redis that is down."""
    stage.start(SHORT_HOLD)
    connected, down = stage.connect(kinds), stage.others or [stage.near]
    # The leader is last, or the followers could elect a new one.
    for server in reversed(down):
        server.stop(signal.SIGKILL)
    # The node notices the loss of its connections, so it sends the requests to nobody.
    time.sleep(SHORT_HOLD if stage.binary else 0)
    connected.send()
    time.sleep(OUTAGE_DURATION if stage.binary else 0)
    for server in down:
        server.start()
    return connected.results()


def distant_leader(stage: Stage, kinds: list[Kind]) -> dict[str, Any]:
    stage.start(has_relays=True)
    connected = stage.connect(kinds)
    for relay in stage.relays.values():
        relay.latency = LINK_LATENCY
    connected.send()
    return connected.results()


def narrow_link(stage: Stage, _: list[Kind]) -> dict[str, Any]:
    """A write takes more than half of `hold-max` to reach the leader."""
    stage.start(15, has_relays=True)
    relay, port = stage.relays[stage.others[0].number], stage.near.port
    relay.bytes_per_second, relay.forwarded_bytes = LINK_BYTES_PER_SECOND, 0
    with Caller(port) as caller:
        caller.post(["APPEND", "large", b"x" * LARGE_VALUE_BYTES])
        told = caller.told()
    until("a later write", lambda: call(port, "INCR", "recovered"), retry=UNAVAILABLE)
    copies = call(port, "STRLEN", "large") / LARGE_VALUE_BYTES
    crossings = "one" if relay.forwarded_bytes < 1.5 * LARGE_VALUE_BYTES else "several"
    return {
        "large write": {"told": told, "effect": {0: "none", 1: "all"}.get(copies, "repeated"), "crossings": crossings}
    }


def slow_disk(stage: Stage, kinds: list[Kind]) -> dict[str, Any]:
    """The requests queue behind a write whose fsync stalls on every node."""
    switch = stage.servers.directory / "slow"
    preload(stage.servers, SLOW_DISK, f"-DDELAY_MS={int((QUEUE_DURATION + 1.5) * 1000)}")
    stage.servers.environment["SLOW_DISK_SWITCH"] = str(switch)
    stage.start(60, "--election=10s", ONE_BATCH)
    connected = stage.connect(kinds)
    switch.touch()
    with Caller(stage.near.port) as first:
        first.post(["INCR", "stalled"])
        time.sleep(0.5)
        connected.send()
        switch.unlink()
        if first.has_input(QUEUE_DURATION - clients.IMPATIENT_TIMEOUT):
            raise Spoiled("the stalled fsync has ended too soon")
    return connected.results()


def long_script(stage: Stage, kinds: list[Kind]) -> dict[str, Any]:
    """A script keeps every node busy, for less than `hold-max`."""
    stage.start(60, ONE_BATCH)
    with Caller(stage.near.port) as caller:
        rounds, duration = 2000, 0.0
        while duration < 0.5:
            rounds, start = rounds * 2, time.monotonic()
            caller("EVAL", BUSY_SCRIPT, 0, rounds)
            duration = time.monotonic() - start
        connected = stage.connect(kinds)
        # A busy node may or may not read its sockets, so the clients that leave do so just before the script starts.
        with paused(*stage.others[:1]):
            caller.post(["EVAL", BUSY_SCRIPT, 0, int(rounds * 3 * QUEUE_DURATION / duration)])
            time.sleep(0.2)
            connected.send(clients.LEAVING)
            time.sleep(0.2)
        time.sleep(1)
        connected.send(all_but(*clients.LEAVING))
        if caller.has_input(QUEUE_DURATION - 1):
            raise Spoiled("the long script has ended too soon")
        told = caller.told()
    return connected.results() | {"script": {"told": told}}


def scenario(
    name: str,
    disturb: Callable[[Stage, list[Kind]], dict[str, Any]],
    kinds: list[Kind],
    on_redis: list[Kind] | None = None,
) -> Scenario:
    """`on_redis` has the kinds of client for which Redis is in a comparable situation."""

    def observe(binary: pathlib.Path | None) -> Results:
        with Servers() as servers:
            results = disturb(Stage(servers, binary), kinds if binary else on_redis or [])
            servers.check()
        return [(f"{name}: {client}", result) for client, result in results.items()]

    counterpart = None if on_redis is None else lambda: observe(None)
    return Scenario(f"disturbances/{name.replace(' ', '-')}", observe, counterpart)


# A node that starts has no earlier subscribers, and the timeout of an impatient client would race with its start.
AT_START = all_but(clients.subscribed, clients.impatient)
# Redis too discards the writes of a client without replies while it loads.
WITH_REPLIES_AT_START = [kind for kind in AT_START if kind not in (clients.silent, clients.fire_and_forget)]
# These must be left in a state that they could have with Redis. The others get an error that Redis does not have.
STATEFUL = [clients.fire_and_forget, clients.silent, clients.subscribing, clients.impatient]

CHECKS = [
    scenario("short pause", short_pause, clients.ALL, on_redis=clients.ALL),
    scenario("long pause", long_pause, clients.ALL),
    scenario("leader restart", leader_restart, all_but(clients.impatient)),
    scenario("quick restart", quick_restart, AT_START, on_redis=AT_START),
    scenario("slow restart", slow_restart, AT_START, on_redis=WITH_REPLIES_AT_START),
    scenario("no quorum", no_quorum, clients.ALL, on_redis=STATEFUL),
    scenario("distant leader", distant_leader, all_but(clients.impatient)),
    scenario("narrow link", narrow_link, []),
    scenario("slow disk", slow_disk, clients.ALL, on_redis=clients.ALL),
    scenario("long script", long_script, clients.ALL, on_redis=clients.ALL),
]
