"""Traces nodes that vote, append, take and receive snapshots, recycle segments and recover, and checks the claims.

Each trace is then checked again without one kind of fsync, and must fail.
"""

import itertools
import re
import signal

from claims import Claims
from harness import Client, Cluster, Failed, Node, Servers, until
from strace import read_trace, traced_binary

FLAGS = ["--segment-bytes=1mb", "--heartbeat=200ms", "--election=2s"]
NO_KEPT_LOG, WHOLE_LOG = "--log-kept-bytes-max=1kb", "--log-kept-bytes-max=1gb"
SCRIPT = "redis.call('SET', KEYS[1], ARGV[2]) return ARGV[1]"
VALUE_BYTES = [10, 5_000, 60_000]
TOKENS = itertools.count()


def write(client: Client) -> None:
    for size in VALUE_BYTES:
        client("EVAL", SCRIPT, 1, "key", f"<token {next(TOKENS)}>", "x" * size)


def segments(node: Node) -> dict[str, bytes]:
    """The header of each segment of a stopped node."""
    return {f"log/{path.name}": path.read_bytes()[:512] for path in node.directory.glob("log/*.log")}


def write_until_segment(node: Node, client: Client, number: int) -> None:
    # A segment is prepared when the one before it comes into use.
    following = node.directory / f"log/{number + 1:016x}.log"
    until(f"segment {number}", lambda: write(client) or following.exists())
    write(client)


def purge(client: Client) -> None:
    def log_index(end: bytes) -> int:
        return int(re.findall(rb"quorate_log_%s:(\d+)" % end, client("INFO", "quorate"))[0])

    last = log_index(b"last")
    write(client)
    client("SAVE")
    until("a purge", lambda: log_index(b"first") > last)
    # Its record is durable when a later write is.
    write(client)


def kill_and_check(title: str, node: Node, headers: dict[str, bytes], situations: list[str], fsyncs: list[str]) -> None:
    """The trace must contain the `situations`, and depend on the fsyncs of each of these path patterns."""
    pid = node.pid
    node.stop(signal.SIGKILL)
    calls = read_trace(node.servers.directory, pid, node.directory)
    checked = Claims(calls, headers).check()
    if missing := [situation for situation in situations if not checked[situation]]:
        raise Failed(f"{title}: the trace has no {', no '.join(missing)}")
    for pattern in fsyncs:
        others = [call for call in calls if call.kind != "fsync" or not re.fullmatch(pattern, call.path)]
        try:
            Claims(others, headers).check()
        except Failed:
            continue
        raise Failed(f"{title}: the checks pass without the fsyncs of {pattern}")
    print(f"ok: {title}: {', '.join(f'{situation} {count}' for situation, count in sorted(checked.items()))}")


def segmented_log(servers: Servers) -> None:
    binary = traced_binary(servers.directory)
    node = Cluster(servers, binary, *FLAGS, NO_KEPT_LOG, size=1).leader()
    with node.client() as client:
        write_until_segment(node, client, 2)
        purge(client)
        write_until_segment(node, client, 5)
        # The learner would receive a long log as one commit group, which the trace cuts off.
        purge(client)
    situations = ["votes", "replies", "written snapshots", "purges"]
    situations += ["appends to new segments", "appends to recycled segments"]
    fsyncs = [r"\.", "identity.tmp", "log", "log/next.tmp", "snapshots", "snapshots/.*"]
    kill_and_check("a new node", node, {}, situations, fsyncs)

    headers = segments(node)
    # A further purge would rely on a snapshot of the previous trace.
    node.command.append(WHOLE_LOG)
    node.start()
    node.wait_until_ready()
    with node.client() as client:
        write(client)
    learner = Node(servers, binary, 2, "--node=2", f"--join=127.0.0.1:{node.ports.peer}", *FLAGS)
    learner.wait_until_ready()
    with learner.client() as client:
        client("SET", "key", "last")
        client("WAITAOF", 1, 0, 0)
    kill_and_check("a learner", learner, {}, ["votes", "received snapshots", "purges"], ["snapshots", "snapshots/.*"])
    situations = ["replies", "rewrites by recovery", "appends to recovered segments"]
    kill_and_check("after a crash", node, headers, situations, ["log", r"log/.*\.log"])


def sled_log(servers: Servers) -> None:
    node = Cluster(servers, traced_binary(servers.directory), *FLAGS, "--log-engine=sled", size=1).leader()
    with node.client() as client:
        for _ in range(10):
            write(client)
    kill_and_check("the sled engine", node, {}, ["replies"], ["log-sled/db"])


if __name__ == "__main__":
    for scenario in (segmented_log, sled_log):
        with Servers() as scope:
            scenario(scope)
