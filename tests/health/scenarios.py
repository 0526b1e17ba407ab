"""The faults, and the replies that each must cause on the host that clients list first.

A fault is a generator: it injects the fault, yields while the fault lasts, and then removes it.
"""

import contextlib
import dataclasses
import signal
import socket
import threading
from collections.abc import Callable, Iterator

from harness import UNAVAILABLE, until
from hosts import ADMIN, APPEND, CONTROL, FORWARD, SNAPSHOT, Host, Site

Fault = Callable[[Site], Iterator[None]]
# An empty loop would use up the largest step budget in under a minute.
ENDLESS_READ = ("EVAL_RO", "while true do redis.call('LCS', KEYS[1], KEYS[1], 'LEN') end", 1, "word")
# Together nearly half of the memory limit of `apply-paused`.
PAGES, PAGE_BYTES = 150, 800_000


@dataclasses.dataclass(frozen=True)
class Replies:
    """What Redis' tools see of the faulty node."""

    # The start of the reply to PING.
    ping: str = "PONG"
    # `slave down`, `unchanged`, or None if it is unspecified.
    role: str | None = None
    fails_check: bool = True
    # A node that does not know the current passwords closes a connection at its login.
    accepts_login: bool = True


REPLICA = Replies(role="slave down")
LOADING = Replies("-LOADING", accepts_login=False)
REMOVED = Replies("-CLUSTERDOWN", "slave down", accepts_login=False)
SERVING = Replies(role="unchanged", fails_check=False)


@dataclasses.dataclass(frozen=True)
class Scenario:
    name: str
    fault: Fault
    # Without a corresponding fault, the comparison is with a Redis that serves all clients.
    redis_fault: Fault | None
    # A part of the cause that /readyz must name. None for an ordinary event, which must change no reply.
    cause: str | None = None
    replies: Replies = REPLICA
    # The leader, or Redis' master, before the fault.
    leader: int = 1
    order: tuple[int, ...] = (1, 2, 3)
    # Whether another node can serve writes during the fault.
    can_serve: bool = True
    is_permanent: bool = False
    is_managed: bool = False
    disk_size: str = "2g"
    flags: tuple[str, ...] = ()
    # For so many seconds, a node waits for the fault to end before it sends its clients away.
    grace_period: int = 0


def wait_for_reply(host: Host, start: str, *command: object) -> None:
    until(f"{host.name} to reply {start}", lambda: host.reply(*command).startswith(start))


def crash(site: Site) -> Iterator[None]:
    site.first.stop()
    yield
    site.first.start()


def restart(site: Site) -> Iterator[None]:
    site.first.stop(signal.SIGTERM)
    site.first.start()
    yield


def start_without_peers(site: Site) -> Iterator[None]:
    site.first.stop()
    site.firewall.partition(site.first)
    site.first.start()
    yield
    site.firewall.clear()


def redis_loads_slowly(site: Site) -> Iterator[None]:
    with site.first.client() as client:
        client.pipeline([("SET", f"key:{number}", "value") for number in range(20_000)])
    site.first.stop(signal.SIGTERM)
    # Redis serves connections after each 1024 commands of its AOF.
    site.first.processes[0].command += ["--key-load-delay", "2000"]
    site.first.start()
    wait_for_reply(site.first, "-LOADING", "PING")
    yield
    site.first.reply("CONFIG", "SET", "key-load-delay", 0)


def remove(site: Site) -> Iterator[None]:
    site[2].administer("remove", 1, "--force")
    yield


def drain(site: Site) -> Iterator[None]:
    site.first.administer("drain", 1)
    yield
    site.first.administer("undrain", 1)


def redis_shuts_down(site: Site) -> Iterator[None]:
    site.first.processes[0].stop()
    yield
    site.first.start()


@contextlib.contextmanager
def full_disks(site: Site, hosts: list[Host]) -> Iterator[None]:
    """A log may be preallocated, so a disk counts as full only after more writes."""
    is_over = threading.Event()

    def write() -> None:
        while not is_over.wait(0.1):
            site.first.reply("SET", "filler", "x" * 100_000)

    for host in hosts:
        host.fill_disk()
    threading.Thread(target=write, daemon=True).start()
    yield
    is_over.set()
    for host in hosts:
        host.free_disk()


def fill_own_disk(site: Site) -> Iterator[None]:
    with full_disks(site, [site.first]):
        yield


def fill_other_disks(site: Site) -> Iterator[None]:
    with full_disks(site, site.hosts[1:]):
        yield


def redis_fills_own_disk(site: Site) -> Iterator[None]:
    with full_disks(site, [site.first]):
        wait_for_reply(site.first, "-MISCONF", "PING")
        yield


def redis_fills_other_disks(site: Site) -> Iterator[None]:
    with full_disks(site, site.hosts[1:]):
        # A replica that cannot write its AOF exits.
        wait_for_reply(site.first, "-NOREPLICAS", "INCR", "probe")
        yield
    for host in site.hosts[1:]:
        host.processes[0].stop(signal.SIGKILL)
        host.start()


def partition(site: Site) -> Iterator[None]:
    site.firewall.partition(site.first)
    yield
    site.firewall.clear()


def redis_partitions_master(site: Site) -> Iterator[None]:
    for _ in partition(site):
        wait_for_reply(site.first, "-NOREPLICAS", "INCR", "probe")
        yield


def crash_others(site: Site) -> Iterator[None]:
    for host in site.hosts[1:]:
        host.stop()
    yield
    for host in site.hosts[1:]:
        host.start()


def redis_crashes_others(site: Site) -> Iterator[None]:
    for _ in crash_others(site):
        wait_for_reply(site.first, "-NOREPLICAS", "INCR", "probe")
        yield


def hang_other_disks(site: Site) -> Iterator[None]:
    for host in site.hosts[1:]:
        host.hang_switch.touch()
    yield
    for host in site.hosts[1:]:
        host.hang_switch.unlink()


def redis_pauses_replicas(site: Site) -> Iterator[None]:
    for host in site.hosts[1:]:
        host.processes[0].pause()
    wait_for_reply(site.first, "-NOREPLICAS", "INCR", "probe")
    yield
    for host in site.hosts[1:]:
        host.processes[0].resume()


def block_own_log(site: Site) -> Iterator[None]:
    site.firewall.block(site.first, APPEND, SNAPSHOT)
    yield
    site.firewall.clear()


def redis_breaks_own_link(site: Site) -> Iterator[None]:
    with site.first.client() as client:
        _, password = client("CONFIG", "GET", "masterauth")
        client("CONFIG", "SET", "masterauth", "outdated")
        client("CLIENT", "KILL", "TYPE", "master")
    until("the link to be down", lambda: site.first.role() == "slave down")
    yield
    site.first.reply("CONFIG", "SET", "masterauth", password)


def block_forwarding(site: Site) -> Iterator[None]:
    for host in site.hosts[1:]:
        site.firewall.block(host, FORWARD)
    yield
    site.firewall.clear()


def run_endless_script(site: Site) -> Iterator[None]:
    """The script is read-only, so it runs on one node. Only a restart ends it."""
    with site.first.client() as client:
        client("CONFIG", "SET", "script-max-steps", 10**10)
        client("SET", "word", "x" * 1000)
        client.send(*ENDLESS_READ)
        yield
    site.first.stop()
    site.first.start()


def redis_runs_endless_script(site: Site) -> Iterator[None]:
    with site.first.client() as client:
        client.send(*ENDLESS_READ)
        until("the script to block Redis", lambda: site.first.reply("PING") != "PONG")
        yield
    # Sentinel has usually done this.
    site.first.reply("SCRIPT", "KILL")


def exhaust_memory(site: Site) -> Iterator[None]:
    """A slow download of a backup keeps the old version of each page, while every page is modified."""
    is_over = threading.Event()

    def write_pages(offset: int) -> bool:
        with site[2].client(timeout=60) as client:
            for page in range(PAGES):
                client("SETRANGE", f"page:{page}", offset, "x")
        return True

    def read_slowly() -> None:
        with download:
            while not is_over.wait(0.2):
                download.recv(64 << 10, socket.MSG_WAITALL)

    until("the pages to be written", lambda: write_pages(PAGE_BYTES - 1), retry=UNAVAILABLE)
    wait_for_reply(site.first, str(PAGE_BYTES), "STRLEN", f"page:{PAGES - 1}")
    download = socket.create_connection((site.first.address, ADMIN))
    download.sendall(b"GET /v1/backups/stream HTTP/1.1\r\nHost: localhost\r\n\r\n")
    download.recv(64 << 10, socket.MSG_WAITALL)
    threading.Thread(target=read_slowly, daemon=True).start()
    until("the pages to be modified", lambda: write_pages(0), retry=UNAVAILABLE)
    yield
    is_over.set()


def redis_stalls(site: Site) -> Iterator[None]:
    """Redis has no such pause. When copy-on-write exhausts its memory, it stalls in swap."""
    site.first.processes[0].pause()
    yield
    site.first.processes[0].resume()


def lose_disk(site: Site) -> Iterator[None]:
    site.first.stop()
    site.first.lose_disk()
    site.first.start()
    yield


def rejoin_without_vote(site: Site) -> Iterator[None]:
    """The leader gives no vote to a node that it cannot ping."""
    site.firewall.block(site.first, CONTROL)
    yield from lose_disk(site)
    site.firewall.clear()


def form_second_cluster(site: Site) -> Iterator[None]:
    """Host 1 forms a cluster of its own while the others are down. They then return with their quorum."""

    def start_from_scratch(voters: int) -> None:
        site[1].stop()
        site[1].lose_disk()
        site[1].want_voters(voters)
        site[1].start()

    for host in site.hosts:
        host.stop()
    start_from_scratch(1)
    until("the new cluster to be ready", lambda: site[1].readiness() == "ready", explain=site[1].readiness)
    site[2].start()
    site[3].start()
    yield
    start_from_scratch(3)


SMALL_DISKS = {"disk_size": "24m", "flags": ("--segment-bytes=1mb", "--snapshot-log-bytes=1mb")}
SCENARIOS = [
    Scenario("apply-paused", exhaust_memory, redis_stalls, "apply is paused", flags=("--process-memory-max=256mb",)),
    Scenario("partitioned-leader", partition, redis_partitions_master, "has no quorum"),
    Scenario("no-leader", partition, partition, "no leader is reachable", leader=2),
    Scenario(
        "long-command", run_endless_script, redis_runs_endless_script, "EVAL_RO is still running", grace_period=120
    ),
    Scenario("removed", remove, None, "has been removed", REMOVED, is_permanent=True),
    Scenario("no-quorum", crash_others, redis_crashes_others, "has no quorum", can_serve=False),
    Scenario("commit-stalled", hang_other_disks, redis_pauses_replicas, "has not reached a quorum", can_serve=False),
    Scenario("lagging", block_own_log, redis_breaks_own_link, "too far behind the leader", leader=2),
    Scenario("writes-stalled", block_forwarding, redis_breaks_own_link, "do not reach the log", leader=2),
    Scenario("disk-full", fill_own_disk, redis_fills_own_disk, "the disk is full", **SMALL_DISKS),
    Scenario(
        "quorum-disk-full",
        fill_other_disks,
        redis_fills_other_disks,
        "disks of too many voters are full",
        # No node can write, and this one can still read and delete.
        SERVING,
        can_serve=False,
        **SMALL_DISKS,
    ),
    Scenario("other-cluster", form_second_cluster, None, "serves another cluster", order=(2, 3, 1), is_managed=True),
    Scenario("awaiting-vote", rejoin_without_vote, lose_disk, "not yet taken over the vote", SERVING, leader=2),
    Scenario("starting", start_without_peers, redis_loads_slowly, "waiting for", LOADING),
    Scenario("draining", drain, redis_shuts_down, "draining", Replies("-ERR this node is draining")),
    Scenario("failover", crash, crash),
    Scenario("restart", restart, restart, leader=2),
]
