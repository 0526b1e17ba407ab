"""Sends a pipeline over TCP or TLS, and parses everything that the server sends until it closes the connection."""

import contextlib
import io
import select
import socket
import ssl
import time
from collections.abc import Iterator

from generator import Ending, Step
from harness.installation import Installation

SILENCE_TIMEOUT = 30
READ_BYTES = 1 << 18

# A scalar with its type byte, or an aggregate's type byte followed by its elements.
Frame = bytes | list["Frame"]


class Connection:
    """Reads while it sends. TLS runs in memory, which allows a half-close with or without `close_notify`."""

    def __init__(self, port: int, tls: Installation | None = None):
        self.socket = socket.create_connection(("127.0.0.1", port), SILENCE_TIMEOUT)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.incoming, self.outgoing, self.is_open = ssl.MemoryBIO(), ssl.MemoryBIO(), True
        self.tls = tls.tls.wrap_bio(self.incoming, self.outgoing, server_hostname=tls.host) if tls else None
        self.received, self.sent_bytes = bytearray(), 0
        while self.tls and not self.tls.version():
            with contextlib.suppress(ssl.SSLWantReadError):
                self.tls.do_handshake()
            self.socket.sendall(self.outgoing.read())
            if not self.tls.version() and not self.incoming.write(self.socket.recv(READ_BYTES)):
                raise ConnectionError(f"the server on port {port} closed the connection during the TLS handshake")

    def exchange(self, steps: list[Step], ending: Ending) -> list[Frame]:
        """A timeout becomes the last frame, so that it is reported like any other difference."""
        with self.socket:
            try:
                with contextlib.suppress(ConnectionError):
                    self.send_pipeline(steps, ending)
                while self.is_open:
                    self.receive()
            except TimeoutError:
                return [*self.frames(), b"(no reply, and the connection stays open)"]
        return list(self.frames())

    def send_pipeline(self, steps: list[Step], ending: Ending) -> None:
        for data, pause in pieces(steps, ending):
            self.send(data)
            time.sleep(pause)
        if self.tls and ending is Ending.HALF_CLOSE:
            with contextlib.suppress(ssl.SSLWantReadError):
                self.tls.unwrap()
            self.flush()
        if ending.is_half_close() and self.is_open:
            # The server may have closed already.
            with contextlib.suppress(OSError):
                self.socket.shutdown(socket.SHUT_WR)

    def send(self, data: bytes) -> None:
        self.sent_bytes += len(data)
        (self.tls or self.outgoing).write(data)
        self.flush()

    def flush(self) -> None:
        data = memoryview(self.outgoing.read())
        while data and self.is_open:
            readable, writable, _ = select.select([self.socket], [self.socket], [], SILENCE_TIMEOUT)
            if readable:
                self.receive()
            elif writable:
                data = data[self.socket.send(data) :]
            else:
                raise TimeoutError

    def receive(self) -> None:
        try:
            data = self.socket.recv(READ_BYTES)
        except ConnectionResetError:
            data = b""
        self.received += data
        self.is_open = bool(data)

    def receive_available(self) -> None:
        while self.is_open and select.select([self.socket], [], [], 0)[0]:
            self.receive()

    def frames(self) -> Iterator[Frame]:
        plain = self.received
        if self.tls:
            self.incoming.write(self.received)
            plain = bytearray()
            with contextlib.suppress(ssl.SSLWantReadError, ssl.SSLZeroReturnError):
                while data := self.tls.read(READ_BYTES):
                    plain += data
        stream = io.BytesIO(plain)
        while stream.tell() < len(plain):
            yield parse(stream)


def pieces(steps: list[Step], ending: Ending) -> Iterator[tuple[bytes, float]]:
    """The bytes of each write, and the pause after it."""
    unsent = b""
    for step in steps:
        data, start = step.encoded(), 0
        for offset, pause in sorted(step.pauses.items()):
            yield unsent + data[start:offset], pause
            unsent, start = b"", offset
        unsent += data[start:]
    if last := unsent + ending.value:
        yield last, 0


def parse(stream: io.BytesIO) -> Frame:
    line = stream.readline()
    if not line.endswith(b"\r\n"):
        return b"(truncated) " + line
    kind, text = line[:1], line[1:-2]
    if kind in b"$=" and text.isdigit():
        data = stream.read(int(text))
        return kind + data if stream.read(2) == b"\r\n" else b"(truncated) " + data
    if kind in b"*~>%" and text.isdigit():
        return [kind, *(parse(stream) for _ in range(int(text) * (2 if kind == b"%" else 1)))]
    return kind + text
