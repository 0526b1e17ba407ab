"""Clients whose errors are no outage, for `workloads.py`. The arguments are the client ports of two of its nodes."""

import contextlib
import socket
import sys
import time

from harness import Client, ErrorReply

# Longer than the window of the finding `requests-failing`.
PHASE_SECONDS = 40
# Requests of other protocols, as a port scanner sends them.
PROBES = (b"", b"GET / HTTP/1.0\r\n\r\n", b"OPTIONS sip:nm SIP/2.0\r\n", b"\x16\x03\x01\x00\x05hello\r\n", b"*x\r\n")


def probe_an_idle_cluster(port: int) -> None:
    end = time.monotonic() + PHASE_SECONDS
    while time.monotonic() < end:
        for probe in PROBES:
            with socket.create_connection(("127.0.0.1", port)) as connection:
                connection.sendall(probe)
                connection.shutdown(socket.SHUT_WR)
                connection.recv(4096)
        time.sleep(0.2)


def poll_for_missing_keys(poller: Client) -> None:
    end = time.monotonic() + PHASE_SECONDS
    while time.monotonic() < end:
        with contextlib.suppress(ErrorReply):
            poller.pipeline([("RENAME", "absent", "taken"), ("XINFO", "GROUPS", "absent")])
        time.sleep(0.2)


def fail_alongside_light_traffic(healthy: Client, broken: Client) -> None:
    """The broken client sends a hundred requests for each one of the healthy client."""
    end = time.monotonic() + PHASE_SECONDS
    while time.monotonic() < end:
        healthy("SET", "page", "text")
        with contextlib.suppress(ErrorReply):
            broken.pipeline([("EVALSHA", "0" * 40, 0)] * 100)
        time.sleep(0.2)


if __name__ == "__main__":
    first, second = map(int, sys.argv[1:])
    probe_an_idle_cluster(second)
    with Client(first) as one, Client(second) as other:
        poll_for_missing_keys(one)
        fail_alongside_light_traffic(one, other)
