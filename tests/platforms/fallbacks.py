"""The portable fallbacks fsync every write before its reply, and `quorate dev` works with them."""

import os
import pathlib
import re
import shlex
import signal

from dev import DevCluster
from harness import QUORATE, UNAVAILABLE, Cluster, Failed, Servers, call, until

WRITES = 30
# Direct I/O reopens files through /proc. Only the binary's own path stays, which macOS provides by a system call.
HIDE = """mount -t tmpfs none /proc && mount -t tmpfs none /sys &&
mkdir /proc/self && ln -s "$0" /proc/self/exe && exec "$0" "$@"
"""


def restricted(directory: pathlib.Path, *tracer: str) -> pathlib.Path:
    """Returns a program that runs the binary without /proc and /sys."""
    path = directory / "quorate"
    command = shlex.join([*tracer, "unshare", "--mount", "sh", "-c", HIDE, str(QUORATE)])
    path.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
    path.chmod(0o755)
    return path


def check_fsyncs(servers: Servers) -> None:
    trace = servers.directory / "trace"
    # With -z, a call is printed in one piece when it has succeeded. With -D, the node is this process's child.
    strace = ["strace", "-Dfyz", "-s4096", f"-o{trace}", "--inject=fallocate:error=EOPNOTSUPP"]
    strace.append("--trace=fallocate,openat,pwritev,fdatasync,write,writev,sendto")
    node = Cluster(servers, restricted(servers.directory, *strace), size=1).leader()
    values = [f"value-{number:03}" for number in range(WRITES)]
    for value in values:
        call(node.port, "EVAL", "redis.call('RPUSH', KEYS[1], ARGV[1]) return ARGV[1]", 1, "list", value)
    until("the last reply in the trace", lambda: re.search(f"<socket:.*{values[-1]}", trace.read_text()))
    calls = trace.read_text()
    if re.search(r"\bO_DIRECT\b|fallocate\(", calls):
        raise Failed("the node has used direct I/O or fallocate")
    for value in values:
        write, reply = re.search(rf"pwritev\((\d+<.*?>).*{value}", calls), re.search(f"<socket:.*{value}", calls)
        if not write or not reply or f"fdatasync({write[1]})" not in calls[write.end() : reply.start()]:
            raise Failed(f"{value}: expected a write to the log, its fsync, and then the reply")
    node.stop(signal.SIGKILL)
    node.start()
    node.wait_until_ready()
    if (found := call(node.port, "LRANGE", "list", 0, -1)) != [value.encode() for value in values]:
        raise Failed(f"after a crash, the list is {found}")
    print(f"ok: each of {WRITES} buffered writes is fsynced before its reply, and survives a crash")


def check_dev(servers: Servers) -> None:
    with DevCluster(restricted(servers.directory), servers.directory / "dev", 7001) as cluster:
        call(cluster.ports[0], "SET", "key", "value")
        if b"total_system_memory:0\r\n" not in call(cluster.ports[0], "INFO"):
            raise Failed("the nodes can read /proc")
        os.kill(cluster.process_of(until("a leader", lambda: cluster.leader(1, 2, 3))), signal.SIGKILL)
        until(
            "all nodes to serve the key",
            lambda: all(call(port, "GET", "key") == b"value" for port in cluster.ports),
            retry=UNAVAILABLE,
        )
    print("ok: quorate dev serves, and restarts a killed leader")


if __name__ == "__main__":
    for check in (check_fsyncs, check_dev):
        with Servers() as scope:
            check(scope)
