"""Enforces the memory limit on the nodes, as the kernel's OOM killer would, and records their peaks.

Pages of the executable do not count: the kernel can reclaim them, and their size depends on the build profile.
"""

import collections
import contextlib
import pathlib
import signal
import threading

from harness import UNAVAILABLE, Node

MIB = 1 << 20
WATCH_INTERVAL = 0.01
INFO_INTERVAL = 0.2


def process_memory(node: Node) -> dict[str, int]:
    """Returns the sizes in /proc/PID/status, in bytes. A process that has exited has none."""
    lines = pathlib.Path(f"/proc/{node.process.pid}/status").read_text().splitlines()
    return {line.split(":")[0]: int(line.split()[1]) << 10 for line in lines if line.endswith(" kB")}


def parse_info(reply: bytes) -> dict[str, str]:
    return dict(line.split(":", 1) for line in reply.decode().splitlines() if ":" in line)


class Watcher:
    """Keeps the first failure of a run, from whichever thread, so that all others stop too."""

    def __init__(self, nodes: list[Node], limit: int):
        self.nodes, self.limit = nodes, limit
        self.failure: str | None = None
        self.step = "the start"
        # By node number: the highest resident size, and the step and INFO memory of the highest sample.
        self.peaks = collections.Counter()
        self.samples: dict[int, tuple[int, str, dict[str, str]]] = {}
        # By process id: the most resident pages of files, which VmHWM includes.
        self.code = collections.Counter()
        # Held while a node's process is measured or replaced.
        self.lock = threading.Lock()
        self.ended = threading.Event()

    def __enter__(self):
        threading.Thread(target=self.watch, daemon=True).start()
        for node in self.nodes:
            threading.Thread(target=self.sample, args=(node,), daemon=True).start()
        return self

    def __exit__(self, *_):
        with self.lock:
            self.measure()
            self.ended.set()
        self.check()

    def check(self):
        if self.failure:
            raise SystemExit(f"FAILED: {self.failure}")

    def record(self, failure: str):
        self.failure = self.failure or f"{failure}, during {self.step}"

    def require(self, condition, failure: str):
        if not condition:
            self.record(failure)
        self.check()

    def crash(self, node: Node):
        """Kills a node on purpose."""
        with self.lock:
            self.measure()
            node.stop(signal.SIGKILL)

    def watch(self):
        while not self.ended.wait(WATCH_INTERVAL):
            with self.lock:
                if not self.ended.is_set():
                    self.measure()

    def measure(self):
        for node in (node for node in self.nodes if node.process):
            if node.process.poll() is not None:
                self.record(f"node {node.number} exited with status {node.process.returncode}")
            elif "VmHWM" in (memory := process_memory(node)):
                code = self.code[node.process.pid] = max(self.code[node.process.pid], memory["RssFile"])
                # VmHWM catches a peak between two measurements.
                peak = max(memory["VmRSS"] - memory["RssFile"], memory["VmHWM"] - code)
                self.peaks[node.number] = max(self.peaks[node.number], peak)
                if peak > self.limit:
                    self.record(f"node {node.number} was killed at {peak // MIB} of {self.limit // MIB} MiB")
                    node.process.kill()

    def sample(self, node: Node):
        while not self.ended.wait(INFO_INTERVAL):
            with contextlib.suppress(*UNAVAILABLE), node.client() as client:
                fields = parse_info(client("INFO", "memory"))
                resident = int(fields.get("used_memory_rss", 0))
                if resident > self.samples.get(node.number, (0,))[0]:
                    self.samples[node.number] = resident, self.step, fields

    def print_samples(self):
        for number, (_, step, fields) in sorted(self.samples.items()):
            print(f"--- node {number}: peak of {self.peaks[number] // MIB} MiB; highest INFO memory, during {step}")
            print(*(f"{name}:{value}" for name, value in fields.items() if value != "0" and "_human" not in name))
