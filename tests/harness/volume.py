"""A volume with ext4 and a journal, as on a production host. Many build machines have no journal."""

import contextlib
import os
import pathlib
import shutil
import subprocess
import tempfile
from collections.abc import Iterator

VOLUME_BYTES = 16 << 30
JOURNAL_MEGABYTES = 64


class Unsupported(Exception):
    """This machine cannot provide something. The message is the reason for a `NOT RUN` line or for status 77."""


@contextlib.contextmanager
def journaled_volume(
    mount_point: pathlib.Path, size_bytes: int = VOLUME_BYTES, image: pathlib.Path | None = None, flushes: bool = True
) -> Iterator[pathlib.Path]:
    """Mounts a new file system from a loop device, and yields `mount_point`. Raises `Unsupported` if it cannot.

    `image` is an existing file to format, which keeps its size. The default is a sparse file beside the mount point.
    Without `flushes`, an fsync commits the journal as usual, but does not wait for the disk under the image.
    """
    mount_point.mkdir(parents=True, exist_ok=True)
    with tempfile.NamedTemporaryFile(dir=mount_point.parent, suffix=".img") as sparse:
        sparse.truncate(size_bytes)
        image = image or pathlib.Path(sparse.name)
        # Lazy initialisation would write in the background, during the test.
        options = ["-O", "has_journal", "-J", f"size={JOURNAL_MEGABYTES}", "-E", "lazy_itable_init=0"]
        _run("mkfs.ext4", "-q", "-F", "-b", "4096", "-T", "largefile", *options, image)
        # The kernel frees the loop device, and with it the deleted image, at the unmount.
        _run("mount", "-t", "ext4", "-o", f"loop,barrier={int(flushes)}", image, mount_point)
    try:
        yield mount_point
    finally:
        subprocess.run(["umount", "--lazy", mount_point], check=True)


def journal_commits(path: pathlib.Path) -> int | None:
    """The number of journal commits since the file system of `path` was mounted, or None without an ext4 journal."""
    device = path.stat().st_dev
    name = pathlib.Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}").resolve().name
    statistics = next(pathlib.Path("/proc/fs/jbd2").glob(f"{name}-*/info"), None)
    return int(statistics.read_text().split()[0]) if statistics else None


def _run(program: str, *arguments: str | pathlib.Path) -> None:
    found = shutil.which(program, path=f"{os.environ['PATH']}:/usr/sbin:/sbin")
    if not found:
        raise Unsupported(f"{program} is not installed")
    result = subprocess.run([found, *arguments], capture_output=True, text=True, check=False)
    if result.returncode:
        raise Unsupported(f"a volume needs root and a loop device: {' '.join(result.stderr.split())}")
