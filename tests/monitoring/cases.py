"""The faults. Each is set up before its host starts, and is then injected and repaired while the cluster serves."""

import http.client
import pathlib
import re
import shutil
import threading

import hosts
from common import shell
from harness import QUORATE, Failed


def faketime_library() -> pathlib.Path:
    return next(pathlib.Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))


class Fault:
    # The doctor's ID for the cause. It must be reported for the faulty node.
    finding = None
    is_about_cluster = False
    # The time in which each source must report the fault.
    report_seconds = 60
    # Whether the node itself ends the fault soon after that time, so that the sources need not keep reporting it.
    ends_by_itself = False
    # Whether `inject` restarts all nodes, so that any finding may appear until they serve again.
    has_outage = False
    # Findings about the whole cluster that are true as well.
    consequences = ()
    # The same about the faulty node.
    node_consequences = ()
    # Findings about the whole cluster that the doctor may report while the fault sets in or fades. No alert may.
    transients = ()
    # The same about the faulty node.
    node_transients = ()
    # Findings about the faulty node that its set-up causes, before and after the fault too.
    standing = ()

    def __init__(self, cluster):
        self.cluster, self.host = cluster, cluster.victim
        self.switch = self.host.directory / "fault"
        self.cause = (self.finding, None if self.is_about_cluster else self.host.number)
        # The labels of the alert that must fire, and of others that may.
        self.alert, self.other_alerts = self.cause, set()
        # The ID of the faulty node after the repair.
        self.repaired_id = self.host.number
        # The values of the placeholders in the remedy's commands.
        self.placeholders = {"FILE": str(self.host.directory / "backup")}

    def run_command(self, words: list[str]) -> None:
        """Runs a command of the remedy."""
        if words[0] != "quorate":
            self.host.redis(*words)
        elif (done := self.cluster.observer.cli(*words[1:])).returncode != 0:
            raise Failed(f"the remedy's command {words} fails: {done.stderr}")

    def inject(self):
        self.switch.touch()

    def repair(self):
        self.switch.unlink()


class DeadNode(Fault):
    finding = "node-unreachable"
    consequences = ("no-fault-tolerance",)
    # The restarted node replies before it is ready.
    node_transients = ("node-not-ready",)

    def inject(self):
        self.host.kill()

    def repair(self):
        self.host.start()


class SlowDisk(Fault):
    finding = "slow-fsync"

    def __init__(self, cluster):
        super().__init__(cluster)
        library = self.host.directory / "slow_disk.so"
        shell(f"cc -shared -fPIC -o {library} '{pathlib.Path(__file__).with_name('slow_disk.c')}'")
        self.host.environment = {"LD_PRELOAD": library, "SLOW_DISK_SWITCH": self.switch}


class FillingDisk(Fault):
    """Another file leaves 8 % of the volume free."""

    finding = "disk-space-low"

    def inject(self):
        volume = shutil.disk_usage(self.host.data)
        shell(f"fallocate --length {volume.free - volume.total * 8 // 100} {self.host.data}/ballast")

    def repair(self):
        (self.host.data / "ballast").unlink()


class SlowLink(Fault):
    finding = "slow-link"
    # The averages of the node's two links do not cross the threshold at the same moment.
    transients = ("slow-link",)

    def __init__(self, cluster):
        super().__init__(cluster)
        self.host.connect(delay_switch=self.switch)


class WrongClock(Fault):
    """The wall clock jumps ahead by five minutes. There is no namespace for wall clocks, so this uses libfaketime."""

    finding = "clock-skew"

    def __init__(self, cluster):
        super().__init__(cluster)
        self.repair()
        self.host.environment = {
            "LD_PRELOAD": faketime_library(),
            "FAKETIME_TIMESTAMP_FILE": self.switch,
            "FAKETIME_CACHE_DURATION": 1,
            "FAKETIME_DONT_FAKE_MONOTONIC": 1,
            "NO_FAKE_STAT": 1,
        }

    def set_offset(self, seconds):
        new = self.switch.with_suffix(".new")
        new.write_text(f"{seconds:+}\n")
        new.replace(self.switch)

    def inject(self):
        self.set_offset(300)

    def repair(self):
        self.set_offset(0)


class ExpiringCertificate(Fault):
    """The certificates come from `quorate init`. One host gets a bundle that is three days from its expiry."""

    finding = "certificate-expiring"
    # The validity of a node's certificate is 825 days.
    AGE_DAYS = 822

    def __init__(self, cluster: hosts.Cluster) -> None:
        super().__init__(cluster)
        addresses = " ".join(host.address for host in cluster.hosts)
        self.init(f"{addresses} --set data-dir={self.host.data}", self.AGE_DAYS)
        self.init("--renew")
        for host in cluster.hosts:
            host.connect()
            self.install(host, f"quorate install < quorate-cluster/{host.address}.bundle")
            etc = host.directory / "etc"
            host.settings |= {"tls-cert-file": etc / "node.crt", "tls-key-file": etc / "node.key"}

    def init(self, arguments: str, days_ago: int = 0) -> str:
        clock = f"LD_PRELOAD={faketime_library()} FAKETIME=-{days_ago}d"
        return shell(f"cd {self.host.directory}; {clock} '{QUORATE}' init {arguments}")

    def install(self, host: hosts.Host, command: str) -> None:
        """Stands in for ssh. The hosts share a file system, so each has its own directory in place of /etc/quorate."""
        command = command.replace("quorate install", f"'{QUORATE}' install --dir {host.directory}/etc --run-as root")
        shell(f"cd {self.host.directory}; ip netns exec {host.name} {command}")

    def renew(self, arguments: str, targets: list[hosts.Host], days_ago: int = 0) -> None:
        printed = dict(re.findall(r"ssh root@(\S+) (.+)", self.init(arguments, days_ago)))
        for host in targets:
            self.install(host, printed[host.address])

    def inject(self) -> None:
        self.renew("--renew", [self.host], self.AGE_DAYS)

    def run_command(self, words: list[str]) -> None:
        self.renew(" ".join(words[2:]), self.cluster.hosts)

    def repair(self) -> None:
        """The commands are the whole remedy."""


class HighMemory(Fault):
    """One node has less memory than the others, and the data grows to 84 % of it."""

    finding = "memory-high"
    # On a busy machine, the data grows slowly enough for a forecast.
    transients = ("memory-filling",)
    standing = ("node-too-small",)
    LIMIT, VALUE_BYTES = 256 << 20, 500_000

    def __init__(self, cluster):
        super().__init__(cluster)
        self.host.settings["process-memory-max"] = self.LIMIT
        self.keys = []
        # The remedy's backup adds a second snapshot of all data.
        for host in cluster.hosts:
            shell(f"mount -o remount,size=1g {host.data}")

    def resident_bytes(self):
        status = pathlib.Path(f"/proc/{self.host.process.pid}/status").read_text()
        return int(status.split("VmRSS:")[1].split()[0]) * 1024

    def inject(self):
        while self.resident_bytes() < self.LIMIT * 0.84:
            if len(self.keys) * self.VALUE_BYTES > self.LIMIT:
                raise Failed("the data exceeds the limit, but the node's resident memory does not")
            self.keys.append(f"large:{len(self.keys)}")
            self.host.redis("SETRANGE", self.keys[-1], self.VALUE_BYTES, "x")

    def repair(self):
        self.host.redis("DEL", *self.keys)


class PausedApply(Fault):
    """A slow download of a backup keeps the replaced values in memory, until the node is at its limit."""

    finding = "apply-paused"
    # The node's own clients get -BUSY.
    consequences = ("no-fault-tolerance", "requests-failing")
    node_consequences = ("memory-high",)
    transients = ("memory-filling",)
    node_transients = ("node-not-ready",)
    standing = ("node-too-small",)
    # The alert is pending for 30 s, once the lag has reached 5 s.
    report_seconds = 75
    # The node aborts a download that has held up writes for a minute.
    ends_by_itself = True
    PAGES, PAGE_BYTES = 150, 800_000

    def __init__(self, cluster: hosts.Cluster) -> None:
        super().__init__(cluster)
        self.host.settings["process-memory-max"] = "256mb"
        # The finding has no alert of its own, so its symptom fires.
        self.alert = ("node-lagging", self.host.number)
        self.is_repaired = threading.Event()

    def write_pages(self, offset: int) -> None:
        self.cluster.observer.redis(lines="".join(f"SETRANGE page:{page} {offset} x\n" for page in range(self.PAGES)))

    def download(self, connection: http.client.HTTPConnection, backup: http.client.HTTPResponse) -> None:
        """Reads just fast enough that the node does not give up."""
        while not self.is_repaired.wait(0.2) and backup.read(64 << 10):
            pass
        backup.close()
        connection.close()

    def inject(self) -> None:
        self.write_pages(self.PAGE_BYTES)
        connection = http.client.HTTPConnection(self.host.address, 8379)
        authorization = {"Authorization": f"Bearer {hosts.ADMIN_TOKEN.read_text()}"}
        connection.request("GET", "/v1/backups/stream", headers=authorization)
        threading.Thread(target=self.download, args=(connection, connection.getresponse()), daemon=True).start()
        self.write_pages(0)

    def repair(self) -> None:
        self.is_repaired.set()


class NoPermission(Fault):
    """The application's user loses its commands, so that no request succeeds."""

    finding, is_about_cluster = "requests-failing", True
    # The successes leave the alert's range after a minute, and then it is pending for 75 s.
    report_seconds = 170

    def inject(self) -> None:
        self.placeholders |= {"USER": "default", "RULE": "+@string"}
        self.host.redis("ACL", "SETUSER", "default", "-@string")

    def repair(self) -> None:
        """The commands are the whole remedy."""


FAULTS = {
    "dead-node": DeadNode,
    "slow-disk": SlowDisk,
    "filling-disk": FillingDisk,
    "slow-link": SlowLink,
    "wrong-clock": WrongClock,
    "expiring-certificate": ExpiringCertificate,
    "high-memory": HighMemory,
    "paused-apply": PausedApply,
    "no-permission": NoPermission,
}
