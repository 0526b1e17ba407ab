"""The CPU time of a server process, in nanosecond resolution."""

import pathlib
import time
from collections.abc import Iterator

from harness import TIMEOUT, Failed

# The thread that fills new log segments with zeros. Linux keeps 15 bytes of a name.
SEGMENT_THREAD = "quorate-segment"
BACKOFF_MIN, BACKOFF_MAX = 0.0002, 0.02


class CpuClock:
    """Counts all threads except the one that prepares log segments."""

    def __init__(self, pid: int):
        # What clock_getcpuclockid(3) returns.
        self.clock_id = ~pid << 3 | 2
        self.tasks = pathlib.Path(f"/proc/{pid}/task")
        self.excluded = [task for task in self.tasks.iterdir() if read(task / "comm").strip() == SEGMENT_THREAD]

    def excluded_seconds(self) -> float:
        return sum(int(read(task / "schedstat").split()[0]) for task in self.excluded) / 1e9

    def excluded_bytes(self) -> int:
        """The bytes that the excluded thread has written."""
        return sum(int(read(task / "io").split("wchar:")[1].split()[0]) for task in self.excluded)

    def is_busy(self) -> bool:
        return any(") R " in read(task / "stat") for task in self.tasks.iterdir() if task not in self.excluded)

    def seconds(self) -> float:
        """Waits until no thread runs.

        Linux adds a running thread's time only at each tick. Waiting also charges background work, such as freeing a
        value, to the calls that caused it.
        """
        for _ in attempts(f"the threads in {self.tasks} to sleep"):
            if not self.is_busy():
                excluded, total = self.excluded_seconds(), time.clock_gettime(self.clock_id)
                if excluded == self.excluded_seconds():
                    break
        return total - excluded


def attempts(what: str) -> Iterator[None]:
    """Paces a polling loop more finely than `until`, which would add minutes to a run."""
    deadline, backoff = time.monotonic() + TIMEOUT, BACKOFF_MIN
    while time.monotonic() < deadline:
        yield
        time.sleep(backoff)
        backoff = min(2 * backoff, BACKOFF_MAX)
    raise Failed(f"timed out after {TIMEOUT} s waiting for {what}")


def read(path: pathlib.Path) -> str:
    """Empty if the thread has just ended."""
    try:
        return path.read_bytes().decode()
    except (FileNotFoundError, ProcessLookupError):
        return ""
