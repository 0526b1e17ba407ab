"""A TCP relay on loopback that can be a slow link."""

import contextlib
import queue
import socket
import threading
import time
from collections.abc import Callable
from typing import Any

CHUNK_BYTES = 16 * 1024
# The link's capacity that a late thread may make up for, in seconds.
BURST_DURATION = 0.5
CHUNKS_IN_FLIGHT_MAX = 32


class Relay:
    """Forwards the connections of one port to another, until the process ends.

    `latency`, in seconds, applies in both directions. `bytes_per_second` limits each connection towards the target, and
    `forwarded_bytes` counts that direction. All three may be changed at any time.
    """

    def __init__(self, port: int, target: int):
        self.latency, self.forwarded_bytes = 0.0, 0
        self.bytes_per_second: int | None = None
        self.lock = threading.Lock()
        spawn(self.accept, socket.create_server(("127.0.0.1", port)), target)

    def accept(self, listener: socket.socket, target: int) -> None:
        while True:
            spawn(self.connect, listener.accept()[0], target)

    def connect(self, near: socket.socket, target: int) -> None:
        with contextlib.suppress(OSError), near, socket.create_connection(("127.0.0.1", target)) as far:
            responses = spawn(self.forward, far, near, False)
            self.forward(near, far, True)
            responses.join()

    def forward(self, source: socket.socket, sink: socket.socket, is_to_target: bool) -> None:
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        in_flight: queue.Queue[tuple[float, bytes]] = queue.Queue(CHUNKS_IN_FLIGHT_MAX)
        delivery, due = spawn(deliver, in_flight, sink), 0.0
        with contextlib.suppress(OSError):
            while chunk := source.recv(CHUNK_BYTES):
                if is_to_target:
                    with self.lock:
                        self.forwarded_bytes += len(chunk)
                    if rate := self.bytes_per_second:
                        due = max(due, time.monotonic() - BURST_DURATION) + len(chunk) / rate
                        sleep_until(due)
                in_flight.put((time.monotonic() + self.latency, chunk))
        in_flight.put((0, b""))
        delivery.join()


def deliver(in_flight: queue.Queue[tuple[float, bytes]], sink: socket.socket) -> None:
    """Sends each chunk when it is due. An empty one ends the stream."""
    while True:
        due, chunk = in_flight.get()
        sleep_until(due)
        with contextlib.suppress(OSError):
            sink.sendall(chunk) if chunk else sink.shutdown(socket.SHUT_WR)
        if not chunk:
            return


def sleep_until(moment: float) -> None:
    if (left := moment - time.monotonic()) > 0:
        time.sleep(left)


def spawn(function: Callable[..., None], *arguments: Any) -> threading.Thread:
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread
