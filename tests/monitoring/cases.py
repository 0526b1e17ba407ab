"""The faults. Each is set up before its host starts, and is then injected and repaired while the cluster serves."""

import pathlib
import shutil

from common import issue_certificate, shell
from harness import Failed


class Fault:
    # The doctor's ID for the cause. It must be reported for the faulty node.
    finding = None
    # Findings about the whole cluster that are true as well.
    consequences = ()
    # Findings about the whole cluster that the doctor may report while the fault sets in or fades. No alert may.
    transients = ()
    # The same about the faulty node.
    node_transients = ()
    # Findings about the faulty node that its set-up causes, before and after the fault too.
    standing = ()

    def __init__(self, host):
        self.host = host
        self.switch = host.directory / "fault"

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

    def __init__(self, host):
        super().__init__(host)
        library = host.directory / "slow_disk.so"
        shell(f"cc -shared -fPIC -o {library} '{pathlib.Path(__file__).with_name('slow_disk.c')}'")
        host.environment = {"LD_PRELOAD": library, "SLOW_DISK_SWITCH": self.switch}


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

    def __init__(self, host):
        super().__init__(host)
        host.connect(delay_switch=self.switch)


class WrongClock(Fault):
    """The wall clock jumps ahead by five minutes. There is no namespace for wall clocks, so this uses libfaketime."""

    finding = "clock-skew"

    def __init__(self, host):
        super().__init__(host)
        self.repair()
        host.environment = {
            "LD_PRELOAD": next(pathlib.Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1")),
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
    finding = "certificate-expiring"

    def inject(self):
        issue_certificate(self.host.directory, days=3)

    def repair(self):
        issue_certificate(self.host.directory, days=365)


class HighMemory(Fault):
    """One node has less memory than the others, and the data grows to 84 % of it."""

    finding = "memory-high"
    # On a busy machine, the data grows slowly enough for a forecast.
    transients = ("memory-filling",)
    standing = ("node-too-small",)
    LIMIT, VALUE_BYTES = 256 << 20, 500_000

    def __init__(self, host):
        super().__init__(host)
        host.settings["process-memory-max"] = self.LIMIT
        self.keys = []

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


FAULTS = {
    "dead-node": DeadNode,
    "slow-disk": SlowDisk,
    "filling-disk": FillingDisk,
    "slow-link": SlowLink,
    "wrong-clock": WrongClock,
    "expiring-certificate": ExpiringCertificate,
    "high-memory": HighMemory,
}
