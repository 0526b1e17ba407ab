"""The benchmarks' file system. It has a journal, as on a production host: without one, an fsync does less work."""

import contextlib
import functools
import pathlib
import shutil
import subprocess
import tempfile
from collections.abc import Iterator

from harness.volume import Unsupported, journal_commits, journaled_volume

VOLUME_BYTES_MAX = 64 << 30


@contextlib.contextmanager
def journaled_directory() -> Iterator[pathlib.Path]:
    """A directory in TMPDIR, on a new volume unless TMPDIR has a journal. Prints which file system that is."""
    with tempfile.TemporaryDirectory(prefix="quorate-") as name, contextlib.ExitStack() as mounts:
        directory = pathlib.Path(name)
        if journal_commits(directory) is not None:
            print_once("File system: ext4 with a journal.")
        elif mount_field(directory, "FSTYPE") == "xfs":
            print_once("File system: XFS.")
        else:
            try:
                size = min(shutil.disk_usage(directory).free, VOLUME_BYTES_MAX) >> 20 << 20
                directory = mounts.enter_context(journaled_volume(directory / "volume", size))
            except Unsupported as reason:
                print_once(f"NOT RUN: the benchmark on a file system with a journal: {reason}")
            else:
                # Otherwise the image has a page cache of its own, and each flush waits for all of it.
                subprocess.run(["losetup", "--direct-io=on", mount_field(directory, "SOURCE")], check=True)
                print_once("File system: ext4 with a journal, on a loop device.")
        yield directory


def mount_field(path: pathlib.Path, field: str) -> str:
    return subprocess.check_output(["findmnt", "--noheadings", "--output", field, "--target", path], text=True).split()[
        -1
    ]


@functools.cache
def print_once(line: str) -> None:
    print(line, flush=True)
