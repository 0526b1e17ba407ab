"""The load generator: well-behaved clients that send pre-encoded batches, and retry after a failover."""

import concurrent.futures
import contextlib
import random
import threading
from collections.abc import Callable, Iterable, Sequence

from harness import UNAVAILABLE, ErrorReply, Node, encode, until
from watcher import Watcher, parse_info

# A part of key names, which `Batch.numbered` replaces with a number of the same length.
NUMBER = "@number@"
BATCH_BYTES = 512 << 10
BATCH_KEYS_MAX = 512
# About what a key needs in addition to its value.
KEY_BYTES = 100
# An expiry that no run reaches.
DAY = 86_400
PROGRESS_TIMEOUT = 120
# The error codes that a client retries.
TRANSIENT = ("CLUSTERDOWN", "TRYAGAIN", "BUSY", "LOADING")


class Batch:
    """Commands that are encoded once, and sent many times with different key names."""

    def __init__(self, commands: Iterable[Sequence]):
        encoded = [encode(*command) for command in commands]
        self.count, self.template = len(encoded), b"".join(encoded)

    def numbered(self, number: int) -> bytes:
        return self.template.replace(NUMBER.encode(), b"%08d" % number)


def keys(count: int) -> list[str]:
    return [f"{NUMBER}:{index}" for index in range(count)]


@contextlib.contextmanager
def in_background(task: Callable[[threading.Event], None]):
    """Runs a task alongside the block. Its event is set when the block ends."""
    ended = threading.Event()
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        result = pool.submit(task, ended)
        try:
            yield
        finally:
            ended.set()
        result.result()


class Load:
    """Only the main thread draws random numbers, so a seed determines the steps, though not their timing."""

    def __init__(self, watcher: Watcher, seed: int, volume: int, keys_max: int):
        self.watcher, self.limit = watcher, watcher.limit
        self.random = random.Random(seed)
        # The bytes that a workload writes, and the most keys in one pass of it.
        self.volume, self.keys_max = volume, keys_max
        # The nodes that clients connect to.
        self.nodes: list[Node] = watcher.nodes
        self.allows_oom = False
        # With an expiry on every key, the volatile-* policies can evict any of them.
        self.expiry: tuple = ()
        # The key names, value size and batch numbers of the data that was loaded first.
        self.base: tuple[list[str], int, range] = [], 0, range(0)
        self.next_number = 0

    def until(self, what: str, condition: Callable[[], object], explain=None):
        until(what, lambda: self.watcher.check() or condition(), PROGRESS_TIMEOUT, UNAVAILABLE, explain)

    def call(self, *command, node: Node | None = None):
        """Returns the reply to one command, which must succeed."""
        replies = []

        def has_reply() -> bool:
            with (node or self.nodes[0]).client() as client:
                replies.append(client(*command))
            return True

        self.until(f"{command[0]} to succeed", has_reply)
        return replies[0]

    def info(self, section: str, node: Node | None = None) -> dict[str, str]:
        return parse_info(self.call("INFO", section, node=node))

    def numbers(self, count: int) -> range:
        """Returns batch numbers that no key has yet."""
        first, self.next_number = self.next_number, self.next_number + max(count, 1)
        return range(first, self.next_number)

    def new_keys(self, size: int, volume: int) -> tuple[list[str], range]:
        """Returns the key names of a batch, and the batch numbers, for `volume` bytes in values of this size."""
        names = keys(max(2, min(BATCH_BYTES // size, BATCH_KEYS_MAX)))
        return names, self.numbers(min(volume // (size + KEY_BYTES), self.keys_max) // len(names))

    def sets(self, names: Sequence[str | bytes], size: int) -> Batch:
        return Batch(("SET", name, self.random.randbytes(size), *self.expiry) for name in names)

    def send(self, batch: Batch, numbers: Sequence[int], connections: int = 3, may_reject: bool = True) -> int:
        """Sends the batch once per number, spread over the nodes. Returns how many commands got -OOM."""
        allows_oom = self.allows_oom and may_reject

        def send_share(index: int) -> int:
            return self.send_to(self.nodes[index % len(self.nodes)], batch, numbers[index::connections], allows_oom)

        with concurrent.futures.ThreadPoolExecutor(connections) as pool:
            return sum(pool.map(send_share, range(connections)))

    def send_to(self, node: Node, batch: Batch, numbers: Sequence[int], allows_oom: bool) -> int:
        client, rejected = None, 0

        def is_answered(request: bytes) -> bool:
            nonlocal client, rejected
            try:
                client = client or node.client(timeout=PROGRESS_TIMEOUT / 2)
                # Unlike that of `sendall`, this timeout starts again with each piece that the node accepts.
                unsent = memoryview(request)
                while unsent:
                    unsent = unsent[client.socket.send(unsent) :]
                replies = [client.reply() for _ in range(batch.count)]
            except OSError:
                if client:
                    client.close()
                client = None
                raise
            errors = [reply for reply in replies if isinstance(reply, ErrorReply)]
            for error in errors:
                code = str(error).split()[0]
                is_allowed = code in TRANSIENT or (code == "OOM" and allows_oom)
                self.watcher.require(is_allowed, f"node {node.number} replied -{error}")
            if transient := [error for error in errors if str(error).startswith(TRANSIENT)]:
                raise transient[0]
            rejected += len(errors)
            return True

        for request in map(batch.numbered, numbers):
            self.until(f"node {node.number} to reply to a batch", lambda request=request: is_answered(request))
        if client:
            client.close()
        return rejected

    def scan(self, node: Node) -> list[bytes]:
        """Returns all key names, sorted."""
        cursor, found = 0, set()
        while cursor != b"0":
            cursor, names = self.call("SCAN", cursor, "COUNT", 5000, node=node)
            found.update(names)
        return sorted(found)
