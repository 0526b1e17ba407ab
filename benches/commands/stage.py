"""Sets up a scene on one server: its settings, its data and its other clients."""

import contextlib
import select
import socket
from typing import Self

from clock import CpuClock, attempts
from harness import TIMEOUT, Client, Failed, encode
from shapes import Call, Scene, Scope

END = b"end-of-pipeline\r\n"
# Unlike ECHO, PING also works on a subscribed connection.
LAST_REQUEST = encode("PING", END.strip())
BUFFER = bytearray(1 << 20)


def encoded(calls: list[Call]) -> bytes:
    return b"".join(encode(*call.words) for call in calls)


def exchange(connection: socket.socket, requests: bytes) -> None:
    """Sends a pipeline and discards its replies unparsed. Reads while it sends, as a server may stop reading."""
    unsent, tail = memoryview(requests + LAST_REQUEST), b""
    poller = select.poll()
    while not tail.endswith(END):
        poller.register(connection, select.POLLIN | (select.POLLOUT if unsent else 0))
        if not (ready := poller.poll(TIMEOUT * 1000)):
            raise Failed(f"no reply within {TIMEOUT} s")
        if ready[0][1] & select.POLLOUT:
            unsent = unsent[connection.send(unsent) :]
        if ready[0][1] & ~select.POLLOUT:
            if not (count := connection.recv_into(BUFFER)):
                raise Failed("the server closed the connection")
            tail = tail[-len(END) :] + BUFFER[max(0, count - len(END)) : count]


class Server:
    """A running node or reference server, with a connection for everything that is not measured."""

    def __init__(self, name: str, port: int, pid: int):
        self.name, self.port, self.clock = name, port, CpuClock(pid)
        self.control = Client(port, timeout=TIMEOUT)

    def info(self, section: str, name: str) -> int:
        return int(self.control("INFO", section).split(f"\n{name}:".encode())[1].split()[0])

    def __getitem__(self, key: str) -> str:
        """The value of `{dump[key]}`."""
        payload: bytes = self.control("FUNCTION", "DUMP") if key == "functions" else self.control("DUMP", key)
        return payload.decode("latin-1")


class Stage:
    """A context manager that keeps a scene of size n on a server."""

    def __init__(self, server: Server, scene: Scene, n: int, target_port: int):
        self.server, self.scene = server, scene
        self.scope = Scope(n, 0, {"dump": server, "target": target_port})
        self.data = encoded(self.scope.calls(scene.data))
        self.is_altered = False
        self.cleanup = contextlib.ExitStack()
        self.poller = select.poll()
        # By file descriptor: each other client, and its blocking request.
        self.clients: dict[int, tuple[socket.socket, bytes]] = {}

    def __enter__(self) -> Self:
        try:
            self.set_up()
        except BaseException:
            self.cleanup.close()
            raise
        return self

    def __exit__(self, error: type[BaseException] | None, *_: object) -> None:
        self.cleanup.close()
        if not error:
            self.wait_for("connected_clients", 1)

    def errors(self) -> int:
        return self.server.info("stats", "total_error_replies")

    def set_up(self) -> None:
        control = self.server.control
        for name, value in self.scene.settings.items():
            self.cleanup.callback(control, "CONFIG", "SET", *control("CONFIG", "GET", name))
            control("CONFIG", "SET", name, value)
        errors = self.errors()
        self.load()
        if self.scene.clients or self.scene.blocking:
            self.connect_clients()
        if self.errors() > errors:
            raise Failed(f"{self.server.name} rejected a call that sets up the scene")

    def load(self) -> None:
        control = self.server.control
        users = [("ACL", "DELUSER", user) for user in control("ACL", "USERS") if user != b"default"]
        control.pipeline([("FLUSHALL", "SYNC"), ("SCRIPT", "FLUSH", "SYNC"), ("FUNCTION", "FLUSH", "SYNC"), *users])
        exchange(control.socket, self.data)
        self.is_altered = False

    def connect_clients(self) -> None:
        for scope in self.scope.repeated():
            client = self.cleanup.enter_context(socket.create_connection(("127.0.0.1", self.server.port), TIMEOUT))
            self.clients[client.fileno()] = client, encoded(scope.calls(self.scene.blocking))
            self.poller.register(client, select.POLLIN)
            client.sendall(encoded(scope.calls(self.scene.clients)))
        for client, blocking in self.clients.values():
            exchange(client, b"")
            client.sendall(blocking)
        if self.scene.blocking:
            self.wait_until_blocked()

    def wait_until_served(self, count: int) -> None:
        for _ in attempts(f"{self.server.name} to serve {count} blocked clients"):
            if len(self.poller.poll(0)) >= count:
                return

    def restore_clients(self) -> None:
        """Discards what the other clients have received. Those that were served block again."""
        ready = self.poller.poll(0)
        for descriptor, _ in ready:
            client, blocking = self.clients[descriptor]
            if not client.recv_into(BUFFER):
                raise Failed(f"{self.server.name} closed the connection of another client")
            client.sendall(blocking)
        if ready and self.scene.blocking:
            self.wait_until_blocked()

    def wait_until_blocked(self) -> None:
        self.wait_for("blocked_clients", len(self.clients))
        # A write that follows the blocking calls in the log.
        self.server.control("SET", "barrier", 1)

    def wait_for(self, counter: str, count: int) -> None:
        for _ in attempts(f"{self.server.name} to have {count} {counter}"):
            if self.server.info("clients", counter) == count:
                return
