"""Runs one shape on one server: verifies its replies, and samples its CPU time."""

import itertools
import math
import time
from typing import Any, Self

from harness import TIMEOUT, Client, ErrorReply, Failed
from shapes import COUNTER, EMPTY, Call, Shape
from stage import Stage, encoded, exchange

SAMPLE_SECONDS = 0.01
# Calls that wait for a timer would take long to use that much CPU time.
SAMPLE_ELAPSED_SECONDS_MAX = 3
PIPELINE_CALLS, PIPELINE_BYTES_MAX = 1000, 4 << 20
NUMBERS = itertools.count(10 ** (len(COUNTER) - 1))


def error_in(reply: Any) -> ErrorReply | None:
    if isinstance(reply, list):
        return next(filter(None, map(error_in, reply)), None)
    return reply if isinstance(reply, ErrorReply) else None


def is_expected(call: Call, reply: Any) -> bool:
    error = error_in(reply)
    if call.expected in ("", EMPTY):
        return not error and bool(reply or call.expected)
    return str(error).startswith(call.expected)


class Runner:
    """A context manager with the shape's connection. It starts by verifying the replies of one cycle."""

    def __init__(self, stage: Stage, shape: Shape, template: str):
        self.stage, self.shape, self.server = stage, shape, stage.server
        if stage.is_altered:
            stage.load()
        stage.is_altered = shape.alters_data
        self.calls = stage.scope.calls(template)
        self.cycle = encoded(self.calls)
        self.is_numbered = "{i}" in template
        self.cycles = shape.burst or 1
        self.served = shape.serves(stage.scope.n)
        self.client = Client(self.server.port, timeout=TIMEOUT)

    def __enter__(self) -> Self:
        try:
            self.client.pipeline([call.words for call in self.stage.scope.calls(self.shape.setup)])
            self.verify()
        except BaseException:
            self.client.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.client.close()

    def requests(self, cycles: int) -> bytes:
        if not self.is_numbered:
            return self.cycle * cycles
        return b"".join(self.cycle.replace(COUNTER, b"%d" % next(NUMBERS)) for _ in range(cycles))

    def verify(self) -> None:
        self.client.socket.sendall(self.requests(1))
        for call in self.calls:
            if not is_expected(call, reply := self.client.reply()):
                raise Failed(f"{self.server.name} replied to {call.words[0].decode()} with {reply!r:.200}")
        if self.shape.reconnects:
            self.client.close()
            self.client = Client(self.server.port, timeout=TIMEOUT)
        self.stage.wait_until_served(self.served)
        self.stage.restore_clients()

    def run(self) -> float:
        """The CPU seconds of `self.cycles` cycles."""
        depth = max(1, min(PIPELINE_CALLS // len(self.calls), PIPELINE_BYTES_MAX // len(self.cycle)))
        before = self.server.clock.seconds()
        if self.shape.reconnects:
            for _ in range(self.cycles):
                with Client(self.server.port, timeout=TIMEOUT) as client:
                    client.socket.sendall(self.cycle)
                    client.stream.read()
        else:
            for done in range(0, self.cycles, depth):
                exchange(self.client.socket, self.requests(min(depth, self.cycles - done)))
        self.stage.wait_until_served(self.served * self.cycles)
        seconds = self.server.clock.seconds() - before
        self.stage.restore_clients()
        return seconds

    def sample(self) -> float:
        """The CPU time per call, in µs. A run that is too short to hide its fixed costs is repeated with more cycles."""
        while True:
            began = time.monotonic()
            seconds = self.run()
            share = max(seconds / SAMPLE_SECONDS, (time.monotonic() - began) / SAMPLE_ELAPSED_SECONDS_MAX)
            if share > 0.6 or self.shape.burst:
                return seconds * 1e6 / (self.cycles * len(self.calls))
            self.cycles = math.ceil(self.cycles / max(share, 0.005))

    def verify_samples(self, errors_before: int) -> None:
        """The samples' replies were not parsed. Fails if one was an error, or if the cycles have used up their data."""
        self.verify()
        if all(call.expected in ("", EMPTY) for call in self.calls) and self.stage.errors() > errors_before:
            raise Failed(f"{self.server.name} rejected some of the repeated calls")
