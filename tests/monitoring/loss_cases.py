"""The faults that leave a single copy of acknowledged writes. The printed remedy must save that copy."""

import pathlib
import signal
import subprocess

import hosts
from cases import Fault
from common import shell
from harness import QUORATE, UNAVAILABLE, Client, Failed, until
from remedies import run_quorate

KEY, VALUE = "order:7", "paid"


def has_write(port: int) -> bool:
    with Client(port, hosts.PASSWORD.read_text()) as client:
        return client("GET", KEY) == VALUE.encode()


class LastCopy(Fault):
    is_saved = False

    def restore_on_spare_host(self, *source: object) -> None:
        """Starts a cluster of one node from a source, and checks that it has the write."""
        data, port = self.host.directory / "spare", 20000 + 10 * self.cluster.subnet
        member = ["--data-dir", str(data), "--node=1", f"--peers=1=127.0.0.1:{port + 1}"]
        run_quorate("restore", *source, *member)
        binds = [f"--{kind}-bind=127.0.0.1:{port + offset}" for offset, kind in enumerate(("resp", "peer", "admin"))]
        log = data.with_suffix(".log")
        with open(log, "wb") as file, subprocess.Popen([QUORATE, "serve", *member, *binds], stderr=file) as spare:
            try:
                until("the restored write", lambda: has_write(port), retry=UNAVAILABLE, explain=log.read_text)
            finally:
                spare.kill()
        self.is_saved = True

    def check_saved(self) -> None:
        if not self.is_saved:
            raise Failed("no command of the remedy has saved the write")

    def take_images(self, imaged: list[hosts.Host]) -> None:
        for host in imaged:
            host.process.send_signal(signal.SIGSTOP)
        shell("\n".join(f"cp -a {host.data} {host.directory}/image" for host in imaged))
        for host in imaged:
            host.process.send_signal(signal.SIGCONT)

    def write(self) -> None:
        until("the write", lambda: self.host.redis("SET", KEY, VALUE), retry=(subprocess.CalledProcessError,))

    def revert(self, imaged: list[hosts.Host], started: list[hosts.Host]) -> None:
        """Kills all nodes, and starts some of them after disks have returned to their images."""
        for host in self.cluster.hosts:
            host.kill()
        for host in imaged:
            shell(f"find {host.data} -mindepth 1 -delete; cp -a {host.directory}/image/. {host.data}")
        for host in started:
            host.start()
        hosts.wait_until_ready(started)
        if self.cluster.observer.redis("GET", KEY).strip():
            raise Failed("the cluster has not lost the write")


class MovedFiles(LastCopy):
    """The files are moved while the node runs, and it then writes a snapshot in their place."""

    finding = "data-files-missing"
    consequences = ("no-fault-tolerance",)

    def inject(self) -> None:
        self.write()
        shell(f"cd {self.host.data}; mkdir .moved; mv * .moved")
        super().run_command(["quorate", "cluster", "snapshot", str(self.host.number)])
        until("a new snapshot", lambda: list(self.host.data.glob("snapshots/*.snap")))

    def run_command(self, words: list[str]) -> None:
        super().run_command(words)
        self.restore_on_spare_host(self.placeholders["FILE"])

    def repair(self) -> None:
        """Runs the runbook's command."""
        self.check_saved()
        shell(f"cd {self.host.data}; cp -aln .moved/. .; rm -r .moved")


class LostWrites(LastCopy):
    """Node 2 misses a write, and node 1 loses it with its disk. They form a quorum before node 3 returns."""

    finding, has_outage = "lost-writes-found", True
    consequences = ("no-fault-tolerance",)
    node_consequences = ("node-unreachable",)
    node_transients = ("node-not-ready",)

    def __init__(self, cluster: hosts.Cluster) -> None:
        super().__init__(cluster)
        self.alert = (self.finding, None)
        # A node that has lost its disk rejoins under a new ID.
        self.repaired_id += 1000
        self.placeholders["DIRECTORY"] = str(self.host.data)

    def inject(self) -> None:
        reverted, lagging, witness = self.cluster.hosts
        lagging.kill()
        self.take_images([reverted])
        self.write()
        # A follower applies a write before it serves a later read.
        witness.redis("GET", KEY)
        # It saves the commit index with its next write to the log.
        self.write()
        self.revert([reverted], started=[reverted, lagging])
        witness.start()
        until("the witness to exit", lambda: witness.process.poll() is not None)

    def run_command(self, words: list[str]) -> None:
        super().run_command(words)
        self.restore_on_spare_host(self.placeholders["FILE"])

    def repair(self) -> None:
        self.check_saved()
        shell(f"mkdir {self.host.directory}/old; mv {self.host.data}/* {self.host.directory}/old")
        self.host.start()


class Rollback(LastCopy):
    """All disks return to images of one moment, and the archive has a later write."""

    finding, is_about_cluster, has_outage = "archive-ahead", True, True

    def __init__(self, cluster: hosts.Cluster) -> None:
        super().__init__(cluster)
        self.other_alerts = {("archive-failing", None)}
        self.archive, self.kept = self.host.directory / "archive", self.host.directory / "kept"
        self.placeholders["LOCATION"] = str(self.kept)
        self.branch: pathlib.Path | None = None
        self.archive.mkdir()
        for host in cluster.hosts:
            host.settings["archive"] = self.archive

    def inject(self) -> None:
        self.take_images(self.cluster.hosts)
        self.write()
        until("the write's upload", lambda: VALUE in self.host.cli("history", KEY, f"--archive={self.archive}").stdout)
        self.revert(self.cluster.hosts, started=self.cluster.hosts)

    def run_command(self, words: list[str]) -> None:
        if words[1] == "restore":
            self.restore_on_spare_host(*words[2:])
            self.branch = self.archive / words[-1]
        else:
            self.kept.mkdir()
            self.branch.rename(self.kept / self.branch.name)
            run_quorate(*words[1:])

    def repair(self) -> None:
        self.check_saved()


FAULTS = {
    "moved-files": MovedFiles,
    "lost-writes": LostWrites,
    "rollback": Rollback,
}
