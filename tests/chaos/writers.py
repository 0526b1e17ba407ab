"""A workload that keeps pipelines full, and checks every reply.

Each connection increments a counter of its own, between writes of larger values. It sends the next chunk of requests
before it reads the replies to the last. A lost, repeated or reordered increment, or a stale read, breaks the sequence.
"""

import dataclasses
import itertools
import threading

from harness import UNAVAILABLE, Client, ErrorReply, Failed
from harness.client import encode
from harness.users import PASSWORD, USER

CHUNK_INCREMENTS = 50
VALUE = "v" * 128
RECONNECT_BACKOFF = 0.1


@dataclasses.dataclass
class Counter:
    key: str
    acknowledged: int = 0
    # Increments without a reply, which may have taken effect.
    unknown: int = 0

    def check_final(self, reply: bytes | None) -> None:
        if not 0 <= int(reply or 0) - self.acknowledged <= self.unknown:
            raise Failed(f"{self} has the final value {reply!r}")


class Writer:
    """One client, which moves to the next node and a new counter when it loses its connection."""

    def __init__(self, number: int, ports: list[int], stop: threading.Event) -> None:
        self.number, self.ports, self.stop = number, ports, stop
        self.counters: list[Counter] = []
        self.succeeded = 0

    def run(self) -> None:
        for attempt in itertools.count(self.number):
            try:
                with Client(self.ports[attempt % len(self.ports)], PASSWORD, USER) as client:
                    self.counters.append(Counter(f"app:counter:{self.number}:{attempt}"))
                    self.write(client, self.counters[-1])
            except UNAVAILABLE:
                pass
            if self.stop.wait(RECONNECT_BACKOFF):
                return

    def write(self, client: Client, counter: Counter) -> None:
        pairs = ([("INCR", counter.key), ("SET", f"app:{self.number}:{n}", VALUE)] for n in range(CHUNK_INCREMENTS))
        commands = [*itertools.chain(*pairs), ("GET", counter.key)]
        chunk = b"".join(encode(*command) for command in commands)

        def send() -> None:
            counter.unknown += CHUNK_INCREMENTS
            client.socket.sendall(chunk)

        send()
        while counter.unknown:
            if not self.stop.is_set():
                send()
            for command in commands:
                self.check(command[0], client.reply(), counter)

    def check(self, command: str, reply: int | bytes | ErrorReply | None, counter: Counter) -> None:
        counter.unknown -= command == "INCR"
        if isinstance(reply, ErrorReply):
            if str(reply).split()[0] not in ("CLUSTERDOWN", "LOADING"):
                raise Failed(f"{command} failed: {reply}")
            return
        counter.acknowledged += command == "INCR"
        is_expected = reply == b"OK" if command == "SET" else int(reply or 0) == counter.acknowledged
        if not is_expected:
            raise Failed(f"{command} replied {reply!r} for {counter}")
        self.succeeded += 1
