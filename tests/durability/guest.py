"""A virtual machine that runs one node on Debian's kernel. qemu emulates the CPU, so the host needs no KVM."""

import os
import pathlib
import re
import shutil
import socket
import subprocess
from collections.abc import Sequence

from harness import QUORATE, UNAVAILABLE, Failed, Process, Servers, call, until

PACKAGES = pathlib.Path(os.environ["GUEST_PACKAGES"])
BUSYBOX = PACKAGES / "bin/busybox"
(KERNEL,) = PACKAGES.glob("boot/vmlinuz-*")
KERNEL_VERSION = KERNEL.name.removeprefix("vmlinuz-")
MODULES = {"devices": ["virtio_pci", "virtio_blk", "virtio_net"], "ext4": ["ext4"], "xfs": ["xfs"]}
# This library makes fsync and fdatasync return at once, and removes O_DSYNC from `open`.
NO_FSYNC = "usr/lib/x86_64-linux-gnu/libeatmydata.so"
PORT, SYNC_PORT = 6379, 6380
# In seconds, for a debug build on an emulated CPU of a busy machine.
TIMEOUT = 600


def build_initramfs(directory: pathlib.Path) -> pathlib.Path:
    """Packs busybox, the kernel modules, the binary under test and its libraries."""
    root, archive = directory / "root", directory / "initramfs"

    def add(source: str | pathlib.Path, path: str) -> None:
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(source, root / path)

    add(pathlib.Path(__file__).with_name("init"), "init")
    add(BUSYBOX, "bin/sh")
    add(PACKAGES / NO_FSYNC, NO_FSYNC)
    for applet in ("mount", "insmod", "ip", "nc", "sync"):
        (root / "bin" / applet).symlink_to("sh")
    for mount_point in ("proc", "sys", "dev", "volume"):
        (root / mount_point).mkdir()
    subprocess.run(["strip", "-o", root / "bin/quorate", QUORATE], check=True)
    for library in re.findall(r"/(\S+) \(0x", subprocess.check_output(["ldd", QUORATE, root / NO_FSYNC], text=True)):
        add(f"/{library}", library)
    for group, names in MODULES.items():
        query = ["modprobe", "--show-depends", "--dirname", PACKAGES, "--set-version", KERNEL_VERSION, "--all", *names]
        modules = re.findall(r"insmod (\S+)", subprocess.check_output(query, text=True))
        for position, module in enumerate(dict.fromkeys(modules)):
            add(module, f"modules/{group}/{position:02}-{pathlib.Path(module).name}")
    paths = "".join(f"{path.relative_to(root)}\n" for path in sorted(root.rglob("*")))
    with archive.open("wb") as output:
        subprocess.run([BUSYBOX, "cpio", "-o", "-H", "newc"], input=paths.encode(), stdout=output, cwd=root, check=True)
    return archive


class Guest(Process):
    """One boot of a cluster of one node, whose disk is an NBD socket. The constructor waits until the node serves."""

    def __init__(
        self,
        servers: Servers,
        initramfs: pathlib.Path,
        disk: pathlib.Path,
        file_system: str,
        flags: Sequence[str],
        has_fsync: bool,
    ):
        # If the node exits, the kernel panics and qemu exits. The panic is not printed, so the node has the last lines.
        kernel = "console=ttyS0 loglevel=0 panic=-1 mitigations=off cryptomgr.notests no_timer_check"
        # On a busy host the kernel miscalibrates the TSC, and its clock would run many times too fast.
        kernel += " tsc=unstable"
        variables = f"FILE_SYSTEM={file_system}" + ("" if has_fsync else f" PRELOAD=/{NO_FSYNC}")
        node = "--node=1 --peers=1=127.0.0.1:16379 --peer-bind=127.0.0.1:16379 --protected-mode=no"
        timeouts = f"--heartbeat=1s --election=6s --hold-max={TIMEOUT}s"
        forwards = ",".join(f"hostfwd=tcp:127.0.0.1:{port}-:{port}" for port in (PORT, SYNC_PORT))
        options = [
            *("-nodefaults", "-no-reboot", "-display", "none", "-serial", "stdio"),
            *("-accel", "tcg", "-cpu", "Westmere,+rdrand", "-m", "768"),
            *("-kernel", KERNEL, "-initrd", initramfs),
            *("-append", " ".join([kernel, variables, "--", node, timeouts, *flags])),
            *("-drive", f"file=nbd:unix:{disk},format=raw,if=virtio,cache=writeback"),
            *("-netdev", f"user,id=net,restrict=on,ipv6=off,{forwards}"),
            *("-device", "virtio-net-pci,netdev=net,romfile="),
        ]
        super().__init__(servers, "guest", "qemu-system-x86_64", *options)

        def serves() -> bool:
            self.check()
            return call(PORT, "DBSIZE", timeout=2) is not None

        until("the guest's node to serve", serves, TIMEOUT, UNAVAILABLE)

    def sync(self) -> None:
        """Makes all files durable. It works once per boot."""
        with socket.create_connection(("127.0.0.1", SYNC_PORT), TIMEOUT) as connection, connection.makefile() as reply:
            if reply.readline() != "synced\n":
                raise Failed("sync failed in the guest")
