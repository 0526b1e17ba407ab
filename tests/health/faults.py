"""The faults. Unless its name says otherwise, a fault affects the host that clients list first.

A fault is a generator: it injects the fault, yields while the fault lasts, and then removes it.
"""

import contextlib
import signal
import socket
import threading
import time
from collections.abc import Callable, Iterator

from harness import UNAVAILABLE, Client, ErrorReply, Failed, encode, until
from hosts import ADMIN, APPEND, BALANCER, CONTROL, FORWARD, PASSWORD, SNAPSHOT, Host, Site

Fault = Callable[[Site], Iterator[None]]
# An empty loop would use up the largest step budget in under a minute.
ENDLESS_READ = ("EVAL_RO", "while true do redis.call('LCS', KEYS[1], KEYS[1], 'LEN') end", 1, "word")
# Together nearly half of the memory limit of `apply-paused`.
PAGES, PAGE_BYTES = 150, 800_000
BULK_SCRIPT = "for _ = 1, tonumber(ARGV[1]) do math.sqrt(2) end return redis.call('INCR', KEYS[1])"
BULK_SCRIPTS, BULK_SECONDS = 300, 15
# A shorter job could end before the health checks react.
BULK_SECONDS_MIN = 11


def event(action: Callable[[Site], None]) -> Fault:
    """A fault that ends by itself. It happens while the applications are busy."""

    def fault(site: Site) -> Iterator[None]:
        yield
        action(site)

    return fault


def wait_for_reply(host: Host, start: str, *command: object) -> None:
    until(f"{host.name} to reply {start}", lambda: host.reply(*command).startswith(start))


def crash(site: Site) -> Iterator[None]:
    site.first.stop()
    yield
    site.first.start()


def freeze(site: Site) -> Iterator[None]:
    for process in site.first.processes:
        process.pause()
    yield
    for process in site.first.processes:
        process.resume()


def restart_gracefully(host: Host) -> None:
    host.stop(signal.SIGTERM)
    host.start()


@event
def restart(site: Site) -> None:
    restart_gracefully(site.first)


@event
def restart_unused(site: Site) -> None:
    restart_gracefully(site.unused)


def run_scripts(client: Client, count: int, iterations: int) -> float:
    """Sends one pipeline, and returns the time until its last reply."""
    started = time.monotonic()
    client.socket.sendall(encode("EVAL", BULK_SCRIPT, 1, "bulk", iterations) * count)
    for received in range(count):
        try:
            if isinstance(reply := client.reply(), ErrorReply):
                raise reply
        except UNAVAILABLE as error:
            elapsed = time.monotonic() - started
            raise Failed(f"the bulk job has {received} of {count} replies after {elapsed:.0f} s: {error}") from error
    return time.monotonic() - started


def run_bulk_job(client: Client) -> float:
    """Sizes the scripts for this server and this machine. Returns the duration of the job."""
    iterations, samples = 1000, BULK_SCRIPTS // 10
    while (elapsed := run_scripts(client, samples, iterations)) < 1:
        iterations *= 2
    elapsed *= BULK_SCRIPTS / samples
    while True:
        iterations = int(iterations * BULK_SECONDS / elapsed)
        if (elapsed := run_scripts(client, BULK_SCRIPTS, iterations)) >= BULK_SECONDS_MIN:
            return elapsed


@event
def bulk_job(site: Site) -> None:
    with Client(BALANCER, PASSWORD, timeout=120) as client:
        site.overrun = max(0, run_bulk_job(client) - BULK_SECONDS)


@event
def redis_runs_bulk_job(site: Site) -> None:
    """Redis fails HAProxy's check during the job, so the job bypasses HAProxy. A failover can still end it."""
    with site.first.client(timeout=120) as client, contextlib.suppress(Failed):
        run_bulk_job(client)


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


def crash_others(site: Site) -> Iterator[None]:
    for host in site.hosts[1:]:
        host.stop()
    yield
    for host in site.hosts[1:]:
        host.start()


def hang_disks(hosts: list[Host]) -> Iterator[None]:
    for host in hosts:
        host.hang_switch.touch()
    yield
    for host in hosts:
        host.hang_switch.unlink()


def hang_all_disks(site: Site) -> Iterator[None]:
    return hang_disks(site.hosts)


def hang_other_disks(site: Site) -> Iterator[None]:
    return hang_disks(site.hosts[1:])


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
