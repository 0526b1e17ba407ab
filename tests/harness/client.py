"""Clients for RESP2 and HTTP."""

import json
import socket
import ssl
import urllib.request
from collections.abc import Sequence
from typing import Any, Self

PIPELINE_DEPTH = 100


class ErrorReply(Exception):
    """The server rejected a command."""


def encode(*arguments: object) -> bytes:
    parts = [part if isinstance(part, bytes) else str(part).encode() for part in arguments]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)


class Client:
    """One connection to a port, by default on loopback. Call it with a command's arguments. It never reconnects.

    Replies are bytes, integers, lists or None. After an `OSError`, the outcome of a write is unknown.
    """

    def __init__(
        self,
        port: int,
        password: str | None = None,
        user: str = "default",
        timeout: float | None = 30,
        host: str = "127.0.0.1",
    ):
        self.port = port
        self.socket = socket.create_connection((host, port), timeout)
        self.stream = self.socket.makefile("rb")
        if password:
            self("AUTH", user, password)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.stream.close()
        self.socket.close()

    def __call__(self, *command: object) -> Any:
        return self.pipeline([command])[0]

    def pipeline(self, commands: Sequence[Sequence[object]]) -> list[Any]:
        """Returns all replies. The first error reply is raised after all have been read."""
        replies = []
        for first in range(0, len(commands), PIPELINE_DEPTH):
            batch = commands[first : first + PIPELINE_DEPTH]
            self.socket.sendall(b"".join(encode(*command) for command in batch))
            replies += [self.reply() for _ in batch]
        for reply in replies:
            if isinstance(reply, ErrorReply):
                raise reply
        return replies

    def send(self, *command: object) -> None:
        self.socket.sendall(encode(*command))

    def reply(self) -> Any:
        """Reads one reply. An `ErrorReply` is returned, not raised."""
        line = self.stream.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError(f"the server on port {self.port} closed the connection")
        match line[:1], line[1:-2]:
            case b"+", text:
                return text
            case b"-", text:
                return ErrorReply(text.decode())
            case b":", number:
                return int(number)
            case b"$" | b"*", b"-1":
                return None
            case b"*", count:
                return [self.reply() for _ in range(int(count))]
            case b"$", length:
                data = self.stream.read(int(length) + 2)
                if len(data) < int(length) + 2:
                    raise ConnectionError(f"the server on port {self.port} closed the connection during a reply")
                return data[:-2]
        raise ValueError(f"invalid RESP2 reply from port {self.port}: {line!r}")


def call(port: int, *command: object, timeout: float | None = 30) -> Any:
    """Sends one command on a new connection."""
    with Client(port, timeout=timeout) as client:
        return client(*command)


def http(
    url: str,
    method: str = "GET",
    body: object = None,
    token: str | None = None,
    timeout: float = 30,
    tls: ssl.SSLContext | None = None,
) -> Any:
    """Returns a JSON object parsed, and any other response as text. An error status raises an `OSError`."""
    request = urllib.request.Request(url, method=method)
    if body is not None:
        request.data = json.dumps(body).encode()
        request.add_header("Content-Type", "application/json")
    if token:
        request.add_header("Authorization", f"Bearer {token}")
    # The servers are local, but `no_proxy` seldom lists addresses such as 127.0.0.2.
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))
    with opener.open(request, timeout=timeout) as response:
        text = response.read().decode()
    return json.loads(text) if text.startswith("{") else text
