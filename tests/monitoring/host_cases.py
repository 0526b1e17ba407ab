"""The causes in hosts and set-up that `causes.py` injects."""

import contextlib
import os
import pathlib
import resource
import secrets
import signal
import socket
import time

from cause_cases import Cause
from common import issue_certificate, shell
from harness import ErrorReply, Failed, call, until
from remedies import run_quorate


class SmallNode(Cause):
    finding, texts, fix = "node-too-small", ("Node 2", "168.0 MiB"), "quorate cluster set maxmemory 168mb"
    flags = ("--process-memory-max=384mb",)

    def inject(self) -> None:
        self.cluster[2].stop()
        self.cluster[2].command += ["--process-memory-max=256mb"]
        self.cluster[2].start()
        self.cluster.wait_until_ready()


class LostMajority(Cause):
    """Two hosts are lost, and an empty one tries to take the place of node 2."""

    finding, keeps_readiness, fix = "no-quorum", False, "quorate cluster take-over"

    def inject(self) -> None:
        call(self.cluster[1].port, "SET", "orders", 7)
        for number in (2, 3):
            self.cluster[number].stop(signal.SIGKILL)
            self.move_data_away(number)
        newcomer = self.cluster[2]
        newcomer.start()
        advice = "run quorate doctor on a survivor"
        until("advice to recover", lambda: advice in newcomer.log.read_text(), explain=newcomer.last_lines)

    def move_data_away(self, number: int) -> None:
        shell(
            f"find {self.cluster[number].directory} -mindepth 1 -maxdepth 1 "
            f"-exec mv -t $(mktemp -d -p {self.directory}) {{}} +"
        )

    def is_named(self, report: dict) -> bool:
        return super().is_named(report) and "replace the node" not in str(report)

    def run_command(self, words: list[str]) -> None:
        run_quorate(*words[1:], "--yes", "--url", self.cluster[1].url)
        self.cluster[3].start()
        self.check_data()
        learners = [key for key, node in self.cluster[1].api("/v1/cluster")["nodes"].items() if not node["voter"]]
        run_quorate("cluster", "promote", *learners, "--url", self.cluster[1].url)

    def check_data(self) -> None:
        self.cluster.wait_until_ready()
        if call(self.cluster[3].port, "GET", "orders") != b"7":
            raise Failed("the recovered cluster lacks an acknowledged write")


class LostManagedMajority(LostMajority):
    """The voters follow a file, so the remedy is a restore."""

    fix = "quorate restore"

    def __init__(self, directory: pathlib.Path) -> None:
        super().__init__(directory)
        (directory / "voters").write_text("3")
        self.flags = (f"--voters-file={directory / 'voters'}",)

    def inject(self) -> None:
        self.placeholders = (("DATA-DIR", str(self.cluster[1].directory)), ("FILE", str(self.directory / "recovered")))
        super().inject()

    def run_command(self, words: list[str]) -> None:
        for node in self.cluster:
            node.stop()
        if words[1] == "recover":
            run_quorate(*words[1:])
            return
        for node in self.cluster:
            self.move_data_away(node.number)
        survivor = self.cluster[1]
        run_quorate(*words[1:], "--data-dir", survivor.directory, "--node=1", "--peers", self.cluster.peers)
        for node in self.cluster:
            node.start()
        self.check_data()


class DiskFilling(Cause):
    finding, texts = "disk-filling", ("node 2", "minutes")

    def inject(self):
        self.file = self.cluster[2].directory / "ballast"
        self.tick()

    def tick(self):
        with open(self.file, "ab") as file:
            os.posix_fallocate(file.fileno(), 0, (270 << 20) + next(self.numbers) * 200_000)

    def repair(self):
        self.file.unlink()


class CpuQuota(Cause):
    """Node 2 gets a cgroup of its own, with 4 ms of CPU time in each 100 ms."""

    finding, texts, keeps_readiness = "cpu-throttled", ("node 2",), False

    def inject(self):
        super().inject()
        root = pathlib.Path("/sys/fs/cgroup")
        self.is_v1 = (root / "cpu/cpu.cfs_quota_us").exists()
        self.group = (root / "cpu" if self.is_v1 else root) / f"quorate-test-{secrets.token_hex(4)}"
        self.group.mkdir()
        self.cleanup.callback(self.group.rmdir)
        (self.group / "cgroup.procs").write_text(str(self.cluster[2].pid))
        self.set_quota(4000)

    def set_quota(self, micros):
        file, unlimited = ("cpu.cfs_quota_us", -1) if self.is_v1 else ("cpu.max", "max")
        (self.group / file).write_text(str(micros or unlimited))

    def tick(self):
        # The script takes longer than the quota in any build, and costs the client nothing, however busy it is.
        end = time.monotonic() + 1
        while time.monotonic() < end:
            with contextlib.suppress(ErrorReply):
                self.client("EVAL_RO", "for _ = 1, 2000000 do end", 0)

    def repair(self):
        self.set_quota(None)


class Swapping(Cause):
    """Swap belongs to the whole machine, so this covers two of the node's files in /proc with edited copies."""

    finding, texts = "swapping", ("node 2", "64.0 MiB")

    def inject(self):
        self.process = pathlib.Path(f"/proc/{self.cluster[2].pid}")
        self.fields = (self.process / "stat").read_text().split(" ")
        status = [line for line in (self.process / "status").read_text().splitlines() if "VmSwap" not in line]
        (self.directory / "status").write_text("\n".join([*status, "VmSwap:\t   65536 kB\n"]))
        (self.directory / "stat").write_text(" ".join(self.fields))
        for name in ("stat", "status"):
            shell(f"mount --bind {self.directory / name} {self.process / name}")

    def tick(self):
        self.fields[11] = str(int(self.fields[11]) + 50)
        with open(self.directory / "stat", "r+") as file:
            file.write(" ".join(self.fields))

    def repair(self):
        shell(f"umount --lazy {self.process}/stat {self.process}/status")


class OneWayLink(Cause):
    """A routing rule rejects the packets to node 2's peer port. It has to precede the rule for local addresses."""

    finding, texts, keeps_readiness = "one-way-link", ("node 2",), False

    def inject(self):
        self.rule = f"pref 10 ipproto tcp dport {self.cluster[2].ports.peer} prohibit"
        shell(f"ip rule add pref 20 lookup local; ip rule del pref 0; ip rule add {self.rule}")

    def is_named(self, report):
        # Node 1 cannot fetch the facts of node 2.
        return super().is_named(self.cluster[2].api("/v1/doctor"))

    def repair(self):
        shell(f"ip rule del {self.rule}")


class InvalidDeclaredFile(Cause):
    finding, texts = "declared-file-not-applied", ("`cluster-settings-file` is invalid",)

    def __init__(self, directory):
        super().__init__(directory)
        self.file = directory / "settings"
        self.repair()
        self.flags = [f"--cluster-settings-file={self.file}"]

    def inject(self):
        self.file.write_text("timeout soon\n")

    def repair(self):
        self.file.write_text("timeout 600\n")


class WrongSecret(Cause):
    finding, texts, keeps_readiness = "node-unreachable", ("secret", "The node runs"), False

    def wrong_flags(self):
        (self.directory / "secret").touch(0o600)
        (self.directory / "secret").write_text(secrets.token_hex(16))
        return [f"--secret-file={self.directory / 'secret'}"]

    def restart(self, command):
        self.cluster[2].stop()
        self.cluster[2].command = command
        self.cluster[2].start()

    def inject(self):
        self.command = self.cluster[2].command
        self.restart(self.command + self.wrong_flags())

    def repair(self):
        self.restart(self.command)


class WrongCertificate(WrongSecret):
    texts = ("TLS", "The node runs")

    def __init__(self, directory):
        super().__init__(directory)
        self.flags = ["--peer-tls=yes", *self.certificate_flags("right")]

    def certificate_flags(self, name):
        (self.directory / name).mkdir()
        issue_certificate(self.directory / name, days=365)
        files = {"cert": "node.crt", "key": "node.key", "ca-cert": "node.crt"}
        return [f"--peer-tls-{kind}-file={self.directory / name / file}" for kind, file in files.items()]

    def wrong_flags(self):
        return self.certificate_flags("wrong")


class OutdatedPeers(WrongSecret):
    """The setting of node 2 still lists a host that has left."""

    finding, severities, texts = "peers-outdated", ("info",), ("node 2", "lists 4=", "correct `peers`")
    # These hosts have no systemd and no standby nodes. tests/docs/procedures.py runs the first command, and checks that
    # the finding ends.
    alternatives = ("quorate install", "quorate init --standby")

    def wrong_flags(self) -> list[str]:
        return [f"--peers={self.cluster.peers},4=127.0.0.1:{self.cluster[3].ports.peer + 1}"]


class ClockBehind(WrongCertificate):
    """The clock of node 2 is a year behind, so no certificate is valid for it yet."""

    texts = ("The node runs", "correct the wrong clock")

    def inject(self) -> None:
        library = next(pathlib.Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
        clock = [f"LD_PRELOAD={library}", "FAKETIME=-365d", "FAKETIME_DONT_FAKE_MONOTONIC=1", "NO_FAKE_STAT=1"]
        self.command = self.cluster[2].command
        self.restart(["env", *clock, *self.command])


class NoFileDescriptors(Cause):
    """No rule knows this cause: the open file limit of the running node is lowered to below what it has open."""

    finding, keeps_readiness, fix = "connections-rejected", False, "prlimit"

    def inject(self):
        self.limit = resource.prlimit(self.cluster[2].pid, resource.RLIMIT_NOFILE)
        resource.prlimit(self.cluster[2].pid, resource.RLIMIT_NOFILE, (3, self.limit[1]))
        self.placeholders = (("PID", str(self.cluster[2].pid)), ("--nofile=N", f"--nofile={self.limit[0]}"))
        self.cleanup.enter_context(socket.create_connection(("127.0.0.1", self.cluster[2].port)))


CAUSES = {
    "disk-filling": DiskFilling,
    "small-node": SmallNode,
    "lost-majority": LostMajority,
    "lost-managed-majority": LostManagedMajority,
    "cpu-quota": CpuQuota,
    "swapping": Swapping,
    "one-way-link": OneWayLink,
    "invalid-declared-file": InvalidDeclaredFile,
    "wrong-secret": WrongSecret,
    "wrong-certificate": WrongCertificate,
    "clock-behind": ClockBehind,
    "outdated-peers": OutdatedPeers,
    "no-file-descriptors": NoFileDescriptors,
}
