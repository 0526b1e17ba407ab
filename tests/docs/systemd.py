"""A host's systemd: the system manager, as process 1 of a container that starts none of this machine's services."""

import atexit
import os
import pathlib
import shutil
import signal
import subprocess
import tempfile
import time

from harness import Failed

BOOT = pathlib.Path(__file__).parent / "boot"
TIMEOUT_SECONDS = 60


def prepare(root: pathlib.Path) -> None:
    """Disables all services in the hosts' file system. A service logs to /var/log/UNIT.log, as there is no journal."""
    units, packaged = root / "etc/systemd/system", root / "usr/lib/systemd"
    for directory in (units, packaged / "system-generators", *packaged.glob("system/*.wants")):
        shutil.rmtree(directory)
    (units / "service.d").mkdir(parents=True)
    (units / "service.d/log.conf").write_text("[Service]\nStandardOutput=append:/var/log/%n.log\n")
    (root / "etc/fstab").write_text("")
    # Without an id, systemd assumes a first boot and enables every unit.
    (root / "etc/machine-id").write_text("1" * 32 + "\n")


def own_cgroup() -> pathlib.Path:
    mounts = [line.split() for line in pathlib.Path("/proc/self/mounts").read_text().splitlines()]
    points = [point for _, point, kind, *_ in mounts if kind == "cgroup2"]
    if not points:
        raise Failed("systemd needs cgroup v2, which is not mounted")
    return pathlib.Path(points[0] + pathlib.Path("/proc/self/cgroup").read_text().rpartition("0::")[2].strip())


class Systemd:
    """One boot of a host."""

    def __init__(self, name: str, root: pathlib.Path, environment: dict[str, str]) -> None:
        self.cgroup = pathlib.Path(tempfile.mkdtemp(prefix=f"docs-{name}-", dir=own_cgroup()))
        self.cgroup.chmod(0o755)
        command = ["sh", "-c", 'echo $$ > "$0/cgroup.procs" && exec "$@"', str(self.cgroup)]
        command += ["nsenter", f"--net=/run/netns/{name}", "unshare", "--mount", "--propagation=slave", "--pid"]
        command += ["--uts", "--ipc", "--cgroup", "--kill-child", str(BOOT), name, str(root)]
        log = root / "var/log/systemd.log"
        with log.open("w") as output:
            self.parent = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=environment
            )
        self.pid = 0
        atexit.register(self.kill)
        children = pathlib.Path(f"/proc/{self.parent.pid}/task/{self.parent.pid}/children")
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not (self.cgroup / "init.scope").exists():
            if self.parent.poll() is not None or time.monotonic() > deadline:
                raise Failed(f"host {name} does not boot: {log.read_text()}")
            time.sleep(0.02)
        self.pid = int(children.read_text())

    def kill(self) -> None:
        """Ends all processes of the host at once."""
        atexit.unregister(self.kill)
        if self.parent.poll() is None:
            os.kill(self.pid or self.parent.pid, signal.SIGKILL)
        self.parent.wait(TIMEOUT_SECONDS)
        for directory, _, _ in os.walk(self.cgroup, topdown=False):
            pathlib.Path(directory).rmdir()
