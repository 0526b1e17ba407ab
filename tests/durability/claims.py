"""The claims of decisions 0002 and 0022 about system calls, as checks of one process' trace.

The checks assume only what POSIX guarantees: a write with O_DSYNC makes its own bytes durable, and no earlier write and
no file name. O_SYNC guarantees no more, but ext4 and XFS then commit their journal, which can hide a missing fsync.
"""

import collections
import re
import struct
from collections.abc import Iterator
from typing import NamedTuple

from harness import Failed
from strace import Call

SEGMENT, NEXT_SEGMENT = re.compile(r"log/\w+\.log"), "log/next.tmp"
SNAPSHOT = re.compile(r"snapshots/(\d+)-.*\.snap")
# A client writes this, and the reply repeats it.
TOKEN = re.compile(rb"<token \d+>")
BLOCK_BYTES = 4096
# A record's kind, flags and commit group, and the first three words of its body. See docs/formats.md.
RECORD = struct.Struct("<12xBBxxQ3Q")
ENTRY, VOTE, PURGE = 1, 2, 5


class Record(NamedTuple):
    kind: int
    ends_group: bool
    group: int
    term: int
    log_index: int


def expect(holds: object, claim: str, call: Call) -> None:
    if not holds:
        raise Failed(f"expected that {claim}: {call}")


class Claims:
    """Checks a trace. `headers` has the first sector of each segment that existed before it."""

    def __init__(self, calls: list[Call], headers: dict[str, bytes]):
        self.calls, self.headers = calls, dict(headers)
        self.appends = [call for call in self.all("write") if SEGMENT.match(call.path) and "O_DIRECT" in call.flags]
        # Whether each segment is new or recycled.
        self.origins: dict[str, str] = {}
        self.checked: collections.Counter[str] = collections.Counter()

    def check(self) -> collections.Counter[str]:
        """Returns how often each situation occurred."""
        self.check_renames()
        self.check_segments()
        self.check_appends()
        self.check_records()
        self.check_replies()
        return self.checked

    def all(self, kind: str, path: str | None = None, before: Call | None = None) -> list[Call]:
        found = (call for call in self.calls if call.kind == kind and path in (None, call.path))
        return [call for call in found if not before or call.end < before.start]

    def is_fsynced(self, path: str, changes: list[Call], before: Call | None) -> bool:
        """Whether an fsync began after all these changes, and returned before that call."""
        changed = max((change.end for change in changes), default=-1)
        return any(fsync.start > changed for fsync in self.all("fsync", path, before))

    def check_renames(self) -> None:
        for rename in self.all("rename"):
            if rename.target == "identity" or SEGMENT.match(rename.target) or SNAPSHOT.match(rename.target):
                writes = self.all("write", rename.path, rename)
                expect(self.is_fsynced(rename.path, writes, rename), "a file is fsynced before its rename", rename)
            if SNAPSHOT.match(rename.target):
                self.checked["received snapshots" if rename.path.endswith(".part") else "written snapshots"] += 1

    def check_segments(self) -> None:
        steps: list[Call] = []
        for call in self.calls:
            if call.kind == "rename" and call.path == NEXT_SEGMENT:
                self.check_preparation(call.target, steps)
                steps = []
            elif call.kind != "fsync" and NEXT_SEGMENT in (call.path, call.target):
                steps.append(call)

    def check_preparation(self, path: str, steps: list[Call]) -> None:
        self.headers[path] = steps[-1].data
        if steps[0].kind == "rename":
            self.origins[path] = "recycled"
            expect(self.is_fsynced("log", steps[:1], steps[1]), "a segment's old name is gone before reuse", steps[1])
        else:
            self.origins[path] = "new"
            zeros = sum(step.length for step in steps if "O_DIRECT" in step.flags and not any(step.data))
            expect(zeros == self.segment_bytes(path), "a new segment is zero-filled with direct I/O", steps[0])

    def segment_bytes(self, path: str) -> int:
        return int.from_bytes(self.headers[path][24:32], "little")

    def check_appends(self) -> None:
        firsts: dict[str, Call] = {}
        for append in self.appends:
            path = append.path
            expect(append.flags & {"O_DSYNC", "O_SYNC"} == {"O_DSYNC"}, "an append has O_DSYNC, not O_SYNC", append)
            expect(append.offset % BLOCK_BYTES == append.length % BLOCK_BYTES == 0, "blocks are whole", append)
            expect(append.offset + append.length <= self.segment_bytes(path), "a segment does not grow", append)
            firsts.setdefault(path, append)
            self.checked[f"appends to {self.origins.get(path, 'recovered')} segments"] += 1
        for path, first in firsts.items():
            for directory, name in (("log", path), (".", "identity")):
                renames = [rename for rename in self.all("rename", before=first) if rename.target == name]
                expect(self.is_fsynced(directory, renames, first), f"the name {name} is durable at an append", first)
            if rewrites := self.all("write", path, first):
                expect(self.is_fsynced(path, rewrites, first), "recovery fsyncs what it rewrites", first)
                self.checked["rewrites by recovery"] += 1
            for call in self.calls:
                if call.path == path and call.start > first.end and call.kind != "rename":
                    expect(call.kind == "write" and "O_DIRECT" in call.flags, "appends need no other call", call)

    def records(self, append: Call) -> Iterator[Record]:
        """The records that begin in an append's blocks. The salt marks them, as the first block may start in one."""
        for salt in re.finditer(re.escape(self.headers[append.path][12:16]), append.data):
            start = salt.start() - 8
            if start >= 0 and start % 8 == 0:
                kind, flags, group, term, _, index = RECORD.unpack_from(append.data, start)
                yield Record(kind, flags == 1, group, term, index)

    def check_records(self) -> None:
        # A recovered log has a vote that the trace does not show.
        group, voted = None, 0 if self.appends and self.appends[0].path in self.origins else None
        for append in self.appends:
            *_, last = records = list(self.records(append))
            expect(last.ends_group and group in (None, last.group - 1), "one call writes one commit group", append)
            group = last.group
            for record in (record for record in records if record.group == group):
                if record.kind == VOTE and record.term != voted:
                    voted = record.term
                    self.checked["votes"] += 1
                elif record.kind == ENTRY:
                    expect(voted is None or record.term <= voted, "a vote precedes its term's entries", append)
                elif record.kind == PURGE:
                    expect(self.has_snapshot(record.log_index, append), "a durable snapshot precedes a purge", append)
                    self.checked["purges"] += 1

    def has_snapshot(self, index: int, before: Call) -> bool:
        return any(
            int(name[1]) >= index and self.is_fsynced("snapshots", [rename], before)
            for rename in self.all("rename")
            if (name := SNAPSHOT.match(rename.target))
        )

    def check_replies(self) -> None:
        writes: dict[bytes, Call] = {}
        for write in self.appends + self.all("write", "log-sled/db"):
            for token in TOKEN.findall(write.data):
                writes.setdefault(token, write)
        for reply in self.all("write", "socket"):
            if token := re.fullmatch(rb"\$\d+\r\n(%s)\r\n" % TOKEN.pattern, reply.data):
                expect(token[1] in writes, "an acknowledged write is in the log", reply)
                write = writes[token[1]]
                is_direct = "O_DSYNC" in write.flags
                is_durable = write.end < reply.start if is_direct else self.is_fsynced(write.path, [write], reply)
                expect(is_durable, "a write is durable before its reply", reply)
                self.checked["replies"] += 1
