"""Three nodes on loopback, and a client of them. Nothing but Python 3 is needed.

Every node is known by its number: node 2 serves Redis clients on 127.0.0.1:14402, its admin API on 14412 and
other nodes on 14422. Data directories remember these addresses, so a set with other peer ports names them.
"""

import json
import os
import pathlib
import signal
import socket
import subprocess
import sys
import time
import urllib.error
import urllib.request

REDIS, ADMIN, PEER = 14400, 14410, 14420
SECRET = "the-secret-of-the-released-sets"
PEERS = ",".join(f"{n}=127.0.0.1:{PEER + n}" for n in (1, 2, 3))

# A suite that takes too long is ended, and removes what it has made.
signal.signal(signal.SIGTERM, lambda *_: sys.exit("it took too long"))


class Refused(Exception):
    """An error reply."""


class Closed(Exception):
    """The connection ended before the reply."""


def encode(*arguments) -> bytes:
    """Returns a command in RESP."""
    parts = [part if isinstance(part, bytes) else str(part).encode() for part in arguments]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(p), p) for p in parts)


class Client:
    """One connection; call it with a command's arguments. Replies are bytes, integers, lists or None."""

    def __init__(self, node: int, password: str | None = None, user: str = "default", seconds: float = 30):
        self.node = node
        self.socket = socket.create_connection(("127.0.0.1", REDIS + node), seconds)
        self.stream = self.socket.makefile("rb")
        if password:
            self("AUTH", user, password)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        self.stream.close()
        self.socket.close()

    def all(self, commands: list) -> list:
        """The replies to many commands, sent a hundred at a time."""
        replies = []
        for first in range(0, len(commands), 100):
            some = commands[first : first + 100]
            for command in some:
                self.send(*command)
            replies += [self.reply() for _ in some]
        if refused := next((reply for reply in replies if isinstance(reply, Refused)), None):
            raise refused
        return replies

    def send(self, *arguments):
        self.socket.sendall(encode(*arguments))

    def __call__(self, *arguments):
        try:
            self.send(*arguments)
            reply = self.reply()
        except OSError as error:
            raise Closed(f"{arguments[0]}: {error}") from error
        if isinstance(reply, Refused):
            raise reply
        return reply

    def reply(self):
        line = self.stream.readline()
        if not line.endswith(b"\r\n"):
            raise Closed("the node closed the connection")
        kind, text = line[:1], line[1:-2]
        if kind == b"-":
            return Refused(text.decode())
        if kind == b":":
            return int(text)
        if kind == b"$":
            return None if text == b"-1" else self.stream.read(int(text) + 2)[:-2]
        if kind == b"*":
            return None if text == b"-1" else [self.reply() for _ in range(int(text))]
        return text


class Node:
    """A process `BINARY serve`, with its folder and its log beside it."""

    def __init__(self, binary: str, folder: pathlib.Path, number: int, *flags: str):
        self.binary, self.folder, self.number, self.flags = binary, folder, number, flags
        self.process: subprocess.Popen | None = None

    def start(self, binary: str | None = None):
        self.binary = binary or self.binary
        secret = self.folder.parent / "secret"
        if not secret.exists():
            secret.write_text(SECRET)
            secret.chmod(0o600)
        ports = {"resp": REDIS, "admin": ADMIN, "peer": PEER}
        binds = [part for name, port in ports.items() for part in (f"--{name}-bind", f"127.0.0.1:{port + self.number}")]
        command = [self.binary, "serve", "--data-dir", self.folder, "--secret-file", secret, *binds, *self.flags]
        # Settings of the caller's environment would be the node's.
        environment = {name: value for name, value in os.environ.items() if not name.startswith("QUORATE_")}
        with open(f"{self.folder}.log", "ab") as log:
            self.process = subprocess.Popen(command, stderr=log, stdin=subprocess.DEVNULL, env=environment)

    def end(self, how: int = signal.SIGTERM):
        if self.process:
            self.process.send_signal(how)
            self.process.wait(60)
            self.process = None

    def ask(self, path: str, method: str = "GET", body: dict | None = None) -> dict | str:
        """The admin API's answer; an `OSError` if there is none, or a refusal."""
        request = urllib.request.Request(f"http://127.0.0.1:{ADMIN + self.number}{path}", method=method)
        if body is not None:
            request.data = json.dumps(body).encode()
            request.add_header("content-type", "application/json")
        with urllib.request.urlopen(request, timeout=30) as answer:
            text = answer.read().decode()
        return json.loads(text) if text.startswith("{") else text

    def ready(self, seconds: float = 90):
        """Waits until the node serves clients, and has applied what is committed."""

        def serves():
            if self.process.poll() is not None:
                raise SystemExit(f"node {self.number} has ended by itself:\n{self.last_lines()}")
            self.ask("/readyz")
            cluster = self.ask("/v1/cluster")
            own = next(node for node in cluster["nodes"].values() if node["number"] == self.number)
            return own["report"]["applied"] >= cluster["committed"] - 8  # Idle nodes of 0.1.0 commit four a second.

        until(f"node {self.number} is ready", serves, seconds, self.last_lines)

    def last_lines(self) -> str:
        return "".join(pathlib.Path(f"{self.folder}.log").read_text().splitlines(keepends=True)[-8:])


def until(what: str, true, seconds: float = 60, explain=lambda: ""):
    """Waits until `true()` is; no answer, or a refusal, is not yet."""
    end, last = time.monotonic() + seconds, ""
    while time.monotonic() < end:
        try:
            if true():
                return
        except urllib.error.HTTPError as error:
            last = error.read().decode()
        except (OSError, Refused, Closed, StopIteration, TypeError) as error:
            last = str(error)
        time.sleep(0.1)
    raise SystemExit(f"after {seconds:.0f} s it is not so that {what}: {last}\n{explain()}")
