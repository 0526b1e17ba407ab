"""Records the system calls with which a node changes files and replies to clients."""

import dataclasses
import os
import pathlib
import re
import shlex

from harness import QUORATE, until

# The traced calls, by their effect.
KINDS = {
    "open": ["open", "openat"],
    "write": ["write", "writev", "pwrite64", "pwritev", "pwritev2", "sendto", "sendmsg"],
    "fsync": ["fsync", "fdatasync"],
    "rename": ["rename", "renameat", "renameat2"],
}
KIND_OF = {name: kind for kind, names in KINDS.items() for name in names}
# Longer buffers are cut off.
BUFFER_BYTES_MAX = 256 << 10
UNFINISHED = " <unfinished ...>"


@dataclasses.dataclass(frozen=True)
class Call:
    """A successful system call."""

    kind: str
    # The trace's lines on which the call began and returned.
    start: int
    end: int
    # Relative to the data directory, or `socket`.
    path: str
    # The new path, after a rename.
    target: str = ""
    # The flags with which the descriptor was opened.
    flags: frozenset[str] = frozenset()
    offset: int = 0
    length: int = 0
    data: bytes = dataclasses.field(default=b"", repr=False)


def traced_binary(directory: pathlib.Path) -> pathlib.Path:
    """Writes a script that becomes the binary under test, and leaves its trace in `directory`."""
    calls = ",".join(f"?{name}" for name in KIND_OF)
    options = f"-D -f --seccomp-bpf -y -xx -s {BUFFER_BYTES_MAX} -e 'trace={calls}' -e signal=KILL"
    output, binary = (shlex.quote(str(path)) for path in (directory / "trace", QUORATE))
    script = directory / "traced"
    script.write_text(f'#!/bin/sh\nexec strace {options} -o {output}.$$ {binary} "$@"\n')
    script.chmod(0o755)
    return script


def read_trace(directory: pathlib.Path, pid: int, data_dir: pathlib.Path) -> list[Call]:
    """The calls of a process that has exited, on sockets and in its data directory, in the order of their return."""
    file = directory / f"trace.{pid}"
    until("the end of the trace", lambda: re.search(rf"\n{pid} +\+\+\+", file.read_text()))

    def relative(escaped: str) -> str:
        path = unescape(escaped).decode()
        return "socket" if path.startswith("socket:") else os.path.relpath(path, data_dir)

    calls = []
    unfinished: dict[str, tuple[int, str]] = {}
    flags: dict[str, frozenset[str]] = {}
    for end, line in enumerate(file.read_text().splitlines()):
        start, (thread, text) = end, line.split(maxsplit=1)
        if text.endswith(UNFINISHED):
            unfinished[thread] = start, text.removesuffix(UNFINISHED)
            continue
        if text.startswith("<..."):
            start, beginning = unfinished.pop(thread)
            text = beginning + text.partition(">")[2]
        if not (match := re.match(r"(\w+)\((.*)\) += (\d+)", text)):
            continue
        name, arguments, result = match.groups()
        kind, strings = KIND_OF[name], arguments.split('"')[1::2]
        if kind == "open":
            flags[result] = frozenset(re.findall(r"O_\w+", arguments))
        elif kind == "rename":
            calls.append(Call(kind, start, end, *map(relative, strings)))
        else:
            descriptor, path = arguments.partition(">")[0].split("<")
            offset = int(re.findall(r", (\d+)", arguments)[-1]) if name.startswith("pwrite") else 0
            opened, data = flags.get(descriptor, frozenset()), unescape("".join(strings))
            calls.append(Call(kind, start, end, relative(path), "", opened, offset, int(result), data))
    return [call for call in calls if not call.path.startswith("..")]


def unescape(text: str) -> bytes:
    return bytes.fromhex(text.replace("\\x", ""))
