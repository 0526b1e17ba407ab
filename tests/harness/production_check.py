"""Checks on running nodes that each part of the production profile is in effect. A suite would pass without them."""

import pathlib
import re
import socket

from .client import Client, ErrorReply
from .installation import Installation
from .users import PASSWORD, USER, denials
from .volume import journal_commits
from .wait import UNAVAILABLE, Failed, until

WRITES = 20


def check(nodes: list[Installation], memory_bytes: int, fsync_ms: float, has_volumes: bool) -> str:
    """Returns a line that describes the profile. It leaves no key and no entry in `ACL LOG`."""
    for node in nodes:
        check_user(node)
        check_peer_tls(node)
        check_memory_limit(node, memory_bytes)
        if has_volumes:
            check_journal(node)
    fsyncs = ", ".join(f"{check_fsync(node, fsync_ms):.1f}" for node in nodes)
    volumes = "ext4 with a journal" if has_volumes else "no volumes"
    return f"production profile: peer TLS, restricted users, {memory_bytes >> 20} MiB, {volumes}, fsync {fsyncs} ms"


def check_user(node: Installation) -> None:
    application = until(f"{node.host} to know the user", lambda: node.client(USER, PASSWORD), retry=UNAVAILABLE)
    with application, node.client() as stranger, node.admin() as admin:
        require(node, "a password", error_code(stranger, "GET", "app:key") == "NOAUTH")
        for command in (("GET", "other:key"), ("PUBLISH", "other:channel", ""), ("CONFIG", "GET", "requirepass")):
            require(node, f"a user who may not run {command}", error_code(application, *command) == "NOPERM")
        require(node, "a record of denied requests", f"{USER}: key other:key" in denials(admin))
        admin("ACL", "LOG", "RESET")


def check_peer_tls(node: Installation) -> None:
    try:
        with socket.create_connection(node.address("peer"), 30) as connection:
            node.tls.wrap_socket(connection, server_hostname=node.host).close()
    except OSError as error:
        require(node, f"TLS on the peer port ({error})", False)


def check_memory_limit(node: Installation, memory_bytes: int) -> None:
    with node.admin() as admin:
        # A read waits until the node has applied the setting.
        admin("EXISTS", "app:key")
        info = dict(re.findall(r"(\w+):(\S+)", admin("INFO", "memory").decode()))
    for name in ("quorate_memory_limit", "maxmemory"):
        require(node, f"{name} of 1 to {memory_bytes} (it is {info[name]})", 0 < int(info[name]) <= memory_bytes)


def check_journal(node: Installation) -> None:
    with node.admin() as admin:
        directory = pathlib.Path(admin("CONFIG", "GET", "dir")[1].decode())
    require(node, f"ext4 with a journal under {directory}", bool(journal_commits(directory)))


def check_fsync(node: Installation, fsync_ms: float) -> float:
    """Returns the mean duration of the node's fsyncs during a few writes, in milliseconds."""

    def histogram() -> dict[str, float]:
        series = re.findall(r"^quorate_fsync_duration_seconds_(sum|count) (\S+)", node.api("/metrics"), re.MULTILINE)
        return {name: float(value) for name, value in series}

    before = histogram()
    with node.client(USER, PASSWORD) as application:
        for _ in range(WRITES):
            application("INCR", "app:key")
        application("DEL", "app:key")
    until(f"an fsync on {node.host}", lambda: histogram()["count"] > before["count"])
    after = histogram()
    mean_ms = 1000 * (after["sum"] - before["sum"]) / (after["count"] - before["count"])
    require(node, f"an fsync of at least {fsync_ms} ms (it takes {mean_ms:.2f} ms)", mean_ms >= fsync_ms)
    return mean_ms


def error_code(client: Client, *command: str) -> str | None:
    client.send(*command)
    reply = client.reply()
    return str(reply).split()[0] if isinstance(reply, ErrorReply) else None


def require(node: Installation, what: str, holds: bool) -> None:
    if not holds:
        raise Failed(f"the production profile is not in effect on {node.host}: expected {what}")
