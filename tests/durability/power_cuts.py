"""Cuts the power of a node on its own kernel, repeatedly and amid writes, and expects every acknowledged write.

The node is the only voter, so its disk has the only copy. A cut interrupts a random flush, and loses the page cache
and random sectors of the drive's write cache. Small segments make the node take snapshots, purge its log and recycle
segments meanwhile. Finally, a control runs a new node without fsync, and must lose writes.
"""

import argparse
import concurrent.futures
import contextlib
import itertools
import pathlib
import random
import re
import signal
import subprocess
import tempfile
from collections.abc import Iterator

from drive import Drive
from guest import KERNEL_VERSION, PORT, TIMEOUT, Guest, build_initramfs
from harness import Client, Failed, Servers, call, until

MKFS = {"ext4": ["mkfs.ext4", "-q", "-O", "has_journal"], "xfs": ["mkfs.xfs", "-q"]}
ENGINES = ["wal", "sled"]
IMAGE_BYTES = 1 << 30
SMALL_LOG = ["--segment-bytes=1mb", "--snapshot-log-bytes=1mb", "--log-kept-bytes-max=512kb"]
# The control stays within one segment.
CONTROL_LOG = ["--segment-bytes=8mb"]
WRITERS = 4
# Within a sector, across sectors, across blocks, and across many.
VALUE_BYTES = [10, 600, 5_000, 60_000]
WRITES_PER_BOOT = range(30, 200)
FLUSHES_BEFORE_CUT = range(20)
LOST_SHARES = [0.1, 0.5, 1]
# The kernel flushes the drive by itself now and then, so a single cut may lose nothing.
CONTROL_CUTS_MAX = 3


def value_of(number: int) -> bytes:
    rng = random.Random(number)
    return rng.randbytes(rng.choice(VALUE_BYTES))


class Writer:
    """A client. Each write adds a small key, and overwrites a large one, so that the log grows faster than the data."""

    def __init__(self, first: int):
        self.key, self.numbers = f"writer:{first}", itertools.count(first, WRITERS)
        self.acknowledged: list[int] = []

    def write_until_cut(self) -> None:
        with contextlib.suppress(ConnectionError), Client(PORT, timeout=TIMEOUT) as client:
            for number in self.numbers:
                client("MSET", number, number, self.key, b"%d:%s" % (number, value_of(number)))
                self.acknowledged.append(number)

    def lost(self) -> set[int]:
        """The acknowledged writes that the node lacks."""
        if not self.acknowledged:
            return set()
        large, *small = call(PORT, "MGET", self.key, *self.acknowledged, timeout=TIMEOUT)
        lost = {number for number, found in zip(self.acknowledged, small, strict=True) if found != b"%d" % number}
        last, _, value = (large or b"-1").partition(b":")
        if int(last) < self.acknowledged[-1] or value != value_of(int(last)):
            lost.add(self.acknowledged[-1])
        return lost


class Host:
    """One file system with one node's data, through many boots."""

    def __init__(self, initramfs: pathlib.Path, file_system: str, engine: str, seed: int):
        self.initramfs, self.file_system, self.engine = initramfs, file_system, engine
        self.name, self.image = f"{file_system}, {engine}", initramfs.with_name("drive.img")
        self.rng = random.Random(f"{seed} {self.name}")
        self.format()

    def format(self) -> None:
        self.writers = [Writer(first) for first in range(WRITERS)]
        with self.image.open("wb") as image:
            image.truncate(IMAGE_BYTES)
        subprocess.run([*MKFS[self.file_system], self.image], check=True)

    def acknowledged(self) -> int:
        return sum(len(writer.acknowledged) for writer in self.writers)

    def lost(self) -> list[int]:
        return sorted(number for writer in self.writers for number in writer.lost())

    def expect_all_writes(self) -> None:
        if lost := self.lost():
            raise Failed(f"{self.name}: lost {len(lost)} acknowledged writes: {lost[:20]}")

    @contextlib.contextmanager
    def boot(self, has_fsync: bool = True) -> Iterator[tuple[Guest, Drive]]:
        """Runs the node. The end of the block cuts the power."""
        flags = [f"--log-engine={self.engine}", *(SMALL_LOG if has_fsync else CONTROL_LOG)]
        with Drive(self.image) as drive:
            with Servers() as servers:
                yield Guest(servers, self.initramfs, drive.socket, self.file_system, flags, has_fsync), drive
            # The control loses the whole cache, because a hole in its log would stop the next start.
            drive.lose_cache(self.rng.choice(LOST_SHARES) if has_fsync else 1, self.rng)

    @contextlib.contextmanager
    def writing(self, guest: Guest, writes: int) -> Iterator[None]:
        """Enters the block after this many writes. They continue until its end, which kills the guest."""
        goal = self.acknowledged() + writes
        with concurrent.futures.ThreadPoolExecutor(WRITERS) as threads:
            clients = [threads.submit(writer.write_until_cut) for writer in self.writers]

            def check_clients() -> None:
                for client in clients:
                    if client.done():
                        raise Failed(f"a writer ended before the cut: {client.exception() or 'disconnected'}")

            try:
                until(f"{writes} writes", lambda: check_clients() or self.acknowledged() >= goal, TIMEOUT)
                yield
                check_clients()
            finally:
                guest.stop(signal.SIGKILL)

    def survive(self, cuts: int) -> int:
        """Returns the number of acknowledged writes, or fails if a cut loses one."""
        for cut in range(1, cuts + 1):
            with self.boot() as (guest, drive):
                self.expect_all_writes()
                with self.writing(guest, self.rng.choice(WRITES_PER_BOOT)):
                    until("a purge of the log", has_purged, TIMEOUT)
                    drive.hang_after(self.rng.choice(FLUSHES_BEFORE_CUT))
                    until("a flush of the drive", drive.has_stopped, TIMEOUT)
            print(
                f"{self.name}: cut {cut}, after {self.acknowledged()} writes, with {len(drive.cached)} sectors cached"
            )
        with self.boot():
            self.expect_all_writes()
        return self.acknowledged()

    def control(self) -> int:
        """Returns the number of acknowledged writes that a cut loses without fsync."""
        for _ in range(CONTROL_CUTS_MAX):
            self.format()
            with self.boot(has_fsync=False) as (guest, _drive):
                # Only the writes may be lost: without its other files, the node would not start to show which.
                guest.sync()
                with self.writing(guest, WRITES_PER_BOOT.start):
                    pass
            with self.boot():
                if lost := self.lost():
                    return len(lost)
        raise Failed(f"{self.name}: the control lost no write, so the cuts prove nothing")


def has_purged() -> bool:
    (first,) = re.findall(rb"quorate_log_first:(\d+)", call(PORT, "INFO", "quorate", timeout=TIMEOUT))
    return int(first) > 1


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--file-systems", nargs="+", choices=MKFS, default=list(MKFS))
    parser.add_argument("--engines", nargs="+", choices=ENGINES, default=ENGINES)
    parser.add_argument("--cuts", type=int, default=10, help="for each file system and engine")
    parser.add_argument("--seed", type=int, default=1, help="selects the cuts; the guest's timing still varies")
    options = parser.parse_args()
    if options.cuts < 1:
        parser.error(f"--cuts is {options.cuts}: expected at least 1")
    print(f"tests/durability/run power-cuts --cuts {options.cuts} --seed {options.seed}")
    rows = [
        "| file system | log engine | power cuts | acknowledged writes, all kept | lost by the control |",
        "|---|---|---:|---:|---:|",
    ]
    with tempfile.TemporaryDirectory(prefix="quorate-") as directory:
        initramfs = build_initramfs(pathlib.Path(directory))
        for file_system, engine in itertools.product(options.file_systems, options.engines):
            host = Host(initramfs, file_system, engine, options.seed)
            kept, lost = host.survive(options.cuts), host.control()
            rows.append(f"| {file_system} | {engine} | {options.cuts} | {kept:,} | {lost} |")
    print(*rows, f"The guest ran Linux {KERNEL_VERSION}.", sep="\n")


if __name__ == "__main__":
    main()
