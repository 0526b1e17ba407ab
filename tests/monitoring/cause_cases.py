"""The causes that `causes.py` injects."""

import contextlib
import itertools
import os
import pathlib
import resource
import secrets
import signal
import socket
import ssl
import time

from common import issue_certificate, shell
from harness import UNAVAILABLE, ErrorReply, Failed, call, until
from remedies import run_quorate

CLIENT = "127.0.0.1 (billing)"
SCRIPT = "for i = 1, ARGV[1] do end return redis.call('INCR', KEYS[1])"


class Cause:
    # The doctor's ID for the cause, and the severities that count.
    finding = None
    severities = ("warning", "critical")
    # Texts that the finding must have: in its sources, which need admin rights, and elsewhere.
    sources = ()
    texts = ()
    # Whether all nodes must stay ready.
    keeps_readiness = True
    flags = ()
    # The start of the remedy's command that must end the finding while the clients carry on, and the values of its
    # placeholders.
    fix = None
    placeholders = ()

    def __init__(self, directory):
        self.directory, self.cleanup, self.numbers = directory, contextlib.ExitStack(), itertools.count()
        self.cluster = self.client = self.reported = None
        self.clients = []
        directory.mkdir()

    def connect(self):
        client = self.cleanup.enter_context(self.cluster[2].client())
        self.clients.append(client)
        client("CLIENT", "SETNAME", "billing")
        return client

    def configure(self, *pairs):
        call(self.cluster[1].port, "CONFIG", "SET", *pairs)

    def is_named(self, report):
        for finding in report["findings"]:
            sources, text = " ".join(finding.get("sources", [])), " ".join(map(str, finding.values()))
            if (
                finding["id"] == self.finding
                and finding["severity"] in self.severities
                and all(name in sources for name in self.sources)
                and all(part in text for part in self.texts)
            ):
                self.reported = finding
                return True
        return False

    def run_command(self, words: list[str]) -> None:
        """Runs a command of the remedy as an operator does: on the faulty node, with a new connection."""
        if words[0] == "quorate":
            run_quorate(*words[1:], "--url", self.cluster[2].url)
        elif words[0].isupper():
            call(self.cluster[2].port, *words)
        else:
            shell(" ".join(words))

    def inject(self):
        self.client = self.connect()

    def tick(self):
        """Runs a few times per second while the fault lasts."""

    def repair(self):
        for client in self.clients:
            client.close()


class ConnectionLeak(Cause):
    finding, severities, sources = "connections-growing", ("info",), (CLIENT,)
    fix = "quorate cluster set timeout"

    def inject(self):
        self.configure("maxclients", 900)

    def tick(self):
        self.connect()


class ConnectionLimit(Cause):
    """A pool needs more connections than the node accepts."""

    finding, sources, fix = "connections-high", (CLIENT,), "quorate cluster set maxclients"
    pooled = 0

    def inject(self):
        self.configure("maxclients", 10)

    def tick(self):
        with contextlib.suppress(*UNAVAILABLE):
            if self.pooled < 14:
                self.connect()
                self.pooled += 1

    def is_named(self, report):
        return "New connections are rejected" in report["verdict"] and super().is_named(report)


class SlowSubscriber(Cause):
    finding, sources, texts = "slow-clients", (CLIENT,), ("subscriber",)
    fix = "CLIENT KILL ID"

    def inject(self):
        self.connect()("SUBSCRIBE", "news")
        with self.cluster[2].client() as publisher:
            # The kernel's buffers take the first megabytes.
            while b"omem=0 " in publisher("CLIENT", "LIST", "TYPE", "pubsub"):
                publisher("PUBLISH", "news", "x" * 500_000)
            publisher.pipeline([("PUBLISH", "news", "x" * 500_000)] * 8)


class DroppedSubscriber(Cause):
    finding, sources, texts = "clients-disconnected", (CLIENT,), ("client-output-buffer-limit",)

    def inject(self):
        self.configure("client-output-buffer-limit", "pubsub 32kb 0 0")

    def tick(self):
        if next(self.numbers) % 8 == 0:
            self.connect()("SUBSCRIBE", "news")
            call(self.cluster[1].port, "PUBLISH", "news", "x" * 200_000)


class SlowReader(Cause):
    finding, sources, texts = "slow-clients", (CLIENT,), ("replies",)
    fix = "CLIENT KILL ID"

    def inject(self):
        super().inject()
        self.client("SETRANGE", "page", 2_000_000, "x")
        for _ in range(20):
            self.client.send("GET", "page")


class FailedLogins(Cause):
    finding, sources = "failed-logins", (CLIENT,)

    def tick(self):
        with contextlib.suppress(ErrorReply):
            self.client("AUTH", "app", "outdated")


class HotKey(Cause):
    finding, severities, sources = "hot-key", ("info", "warning"), ('GET "flags:site"', CLIENT)

    def tick(self):
        self.client.pipeline([("GET", "flags:site")] * 800)


class SlowCommand(Cause):
    finding, sources = "slow-commands", ('EVAL "report:daily"', CLIENT)
    MICROS = 700_000
    steps = 1_000_000

    def run_script(self):
        """Adjusts the script's length to this machine."""
        self.client("EVAL", SCRIPT, 1, "report:daily", self.steps)
        micros = next((entry[2] for entry in self.client("SLOWLOG", "GET", 1)), 0)
        self.steps = int(self.steps * min(8, self.MICROS / max(1, micros)))

    def tick(self):
        if next(self.numbers) % 6 == 0:
            self.run_script()


class EvictedQueue(Cause):
    finding, sources, texts = "eviction-without-ttl", ('"jobs:',), ("allkeys-lru",)
    fix = "quorate cluster set maxmemory-policy"

    def inject(self):
        super().inject()
        self.configure("maxmemory", "2mb", "maxmemory-policy", "allkeys-lru")

    def tick(self):
        number = next(self.numbers)
        self.client.pipeline([("RPUSH", f"jobs:{number}", "job"), ("SET", f"page:{number}", "x" * 50_000, "EX", 600)])


class PendingEntries(Cause):
    finding, sources = "pending-entries-growing", ('"orders", group "shipping", consumer "worker-7"',)

    def inject(self):
        super().inject()
        self.client("XGROUP", "CREATE", "orders", "shipping", 0, "MKSTREAM")

    def tick(self):
        self.client.pipeline([("XADD", "orders", "*", "id", 1)] * 3)
        self.client("XREADGROUP", "GROUP", "shipping", "worker-7", "STREAMS", "orders", ">")

    def repair(self):
        pending = self.client("XPENDING", "orders", "shipping", "-", "+", 100_000)
        self.client("XACK", "orders", "shipping", *(entry[0] for entry in pending))


class MemoryFilling(Cause):
    finding, texts = "memory-filling", ("minutes", "raise `maxmemory`")

    def inject(self):
        super().inject()
        self.configure("maxmemory", "20mb")
        self.client("SETRANGE", "base", 10_000_000, "x")

    def tick(self):
        self.client("SET", f"session:{next(self.numbers)}", "x" * 8000)


class MemoryFull(Cause):
    finding, texts = "requests-failing", ("OOM",)

    def inject(self):
        super().inject()
        self.configure("maxmemory", 1)

    def tick(self):
        with contextlib.suppress(ErrorReply):
            self.client("SET", "key", "value")

    def repair(self):
        self.configure("maxmemory", 0)


class NothingSucceeds(Cause):
    """Every request of the application fails, while the load balancer's checks and an exporter succeed."""

    finding, severities, sources = "requests-failing", ("critical",), (CLIENT,)
    request: tuple[str, ...] = ("INCR", "orders")

    def tick(self) -> None:
        with contextlib.suppress(ErrorReply):
            self.client(*self.request)
        with self.cluster[2].client() as monitor, contextlib.suppress(ErrorReply):
            monitor.pipeline([("PING",), ("INFO", "server")])


class NoPermission(NothingSucceeds):
    texts, fix, placeholders = ("NOPERM",), "ACL SETUSER", (("USER", "app"), ("RULE", "+@write"))

    def inject(self) -> None:
        super().inject()
        self.client("ACL", "SETUSER", "app", "on", ">app-password", "~*", "+@all", "-@write")
        self.client("AUTH", "app", "app-password")


class NoPassword(NothingSucceeds):
    sources, texts = ("127.0.0.1",), ("NOAUTH", "password")

    def __init__(self, directory: pathlib.Path) -> None:
        super().__init__(directory)
        (directory / "password").touch(0o600)
        (directory / "password").write_text("cluster-password")
        self.flags = [f"--requirepass-file={directory / 'password'}"]

    def inject(self) -> None:
        self.client = self.cleanup.enter_context(self.cluster[2].client())


class AbortedScripts(NothingSucceeds):
    texts, request = ("aborted scripts", "script-max-steps"), ("EVAL", SCRIPT, "1", "counter", "10000000")

    def inject(self) -> None:
        super().inject()
        self.configure("script-max-steps", 100_000)


class UntrustedCertificate(Cause):
    """The node's certificate is from a CA that the clients do not know."""

    finding, sources, texts = "requests-failing", ("127.0.0.1",), ("TLS handshakes", "trust the CA")

    def inject(self) -> None:
        issue_certificate(self.directory, days=365)
        node, self.port = self.cluster[2], self.cluster[2].port + 3000
        node.stop()
        node.command += [f"--tls-port=127.0.0.1:{self.port}", "--tls-auth-clients=no"]
        node.command += [f"--tls-cert-file={self.directory}/node.crt", f"--tls-key-file={self.directory}/node.key"]
        node.start()
        self.cluster.wait_until_ready()

    def tick(self) -> None:
        with socket.create_connection(("127.0.0.1", self.port)) as plain, contextlib.suppress(ssl.SSLError):
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_socket(plain, server_hostname="127.0.0.1")


class ForgottenPause(Cause):
    """Clients give up on their writes and reconnect. Reads succeed."""

    finding, sources, texts, fix = "requests-failing", ("127.0.0.1",), ("CLIENT PAUSE WRITE",), "CLIENT UNPAUSE"

    def inject(self) -> None:
        super().inject()
        self.client("CLIENT", "PAUSE", 3_600_000, "WRITE")

    def tick(self) -> None:
        self.client("GET", "orders")
        with contextlib.suppress(TimeoutError):
            call(self.cluster[2].port, "INCR", "orders", timeout=1)


class ForgottenFullPause(Cause):
    """A client without a timeout waits for its only request."""

    finding, sources, texts = "requests-failing", (CLIENT,), ("CLIENT PAUSE ALL", "restart node 2")

    def inject(self) -> None:
        super().inject()
        self.client("CLIENT", "PAUSE", 3_600_000)
        self.client.send("GET", "orders")

    def repair(self) -> None:
        self.cluster[2].stop()
        self.cluster[2].start()
        self.cluster.wait_until_ready()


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

    finding, keeps_readiness, fix = "no-quorum", False, "quorate restore"

    def inject(self) -> None:
        call(self.cluster[1].port, "SET", "orders", 7)
        self.placeholders = (("DATA-DIR", str(self.cluster[1].directory)), ("FILE", str(self.directory / "recovered")))
        for number in (2, 3):
            self.cluster[number].stop(signal.SIGKILL)
            self.move_data_away(number)
        newcomer = self.cluster[2]
        newcomer.start()
        until("advice to recover", lambda: "quorate recover" in newcomer.log.read_text(), explain=newcomer.last_lines)

    def move_data_away(self, number: int) -> None:
        shell(
            f"find {self.cluster[number].directory} -mindepth 1 -maxdepth 1 "
            f"-exec mv -t $(mktemp -d -p {self.directory}) {{}} +"
        )

    def is_named(self, report: dict) -> bool:
        return super().is_named(report) and "replace the node" not in str(report)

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
        self.cluster.wait_until_ready()
        if call(self.cluster[3].port, "GET", "orders") != b"7":
            raise Failed("the restored cluster lacks an acknowledged write")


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
        with contextlib.suppress(ErrorReply):
            self.client.pipeline([("COMMAND", "INFO", "get")] * 300)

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


class ClockBehind(WrongCertificate):
    """The clock of node 2 is a year behind, so no certificate is valid for it yet."""

    texts = ("The node runs", "correct the wrong clock")

    def inject(self) -> None:
        library = next(pathlib.Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
        clock = [f"LD_PRELOAD={library}", "FAKETIME=-365d", "FAKETIME_DONT_FAKE_MONOTONIC=1", "NO_FAKE_STAT=1"]
        self.command = self.cluster[2].command
        self.restart(["env", *clock, *self.command])


class ManyShortScripts(Cause):
    """No rule knows this cause: a pipeline of 20 scripts takes a second, and none of them counts as slow."""

    finding = "high-latency"
    steps = 100_000

    def inject(self):
        super().inject()
        for _ in range(10):
            self.client.pipeline([("EVAL", SCRIPT, 1, "counter", 1)] * 20)

    def tick(self):
        start = time.monotonic()
        self.client.pipeline([("EVAL", SCRIPT, 1, "counter", self.steps)] * 20)
        self.steps = int(self.steps * min(4, 1 / (time.monotonic() - start)))


class NoFileDescriptors(Cause):
    """No rule knows this cause: the open file limit of the running node is lowered to below what it has open."""

    finding, keeps_readiness, fix = "connections-rejected", False, "prlimit"

    def inject(self):
        self.limit = resource.prlimit(self.cluster[2].pid, resource.RLIMIT_NOFILE)
        resource.prlimit(self.cluster[2].pid, resource.RLIMIT_NOFILE, (3, self.limit[1]))
        self.placeholders = (("PID", str(self.cluster[2].pid)), ("--nofile=N", f"--nofile={self.limit[0]}"))
        self.cleanup.enter_context(socket.create_connection(("127.0.0.1", self.cluster[2].port)))


CAUSES = {
    "connection-leak": ConnectionLeak,
    "memory-filling": MemoryFilling,
    "disk-filling": DiskFilling,
    "pending-entries": PendingEntries,
    "connection-limit": ConnectionLimit,
    "slow-subscriber": SlowSubscriber,
    "dropped-subscriber": DroppedSubscriber,
    "slow-reader": SlowReader,
    "failed-logins": FailedLogins,
    "hot-key": HotKey,
    "slow-command": SlowCommand,
    "evicted-queue": EvictedQueue,
    "memory-full": MemoryFull,
    "no-permission": NoPermission,
    "no-password": NoPassword,
    "aborted-scripts": AbortedScripts,
    "untrusted-certificate": UntrustedCertificate,
    "forgotten-pause": ForgottenPause,
    "forgotten-full-pause": ForgottenFullPause,
    "small-node": SmallNode,
    "lost-majority": LostMajority,
    "cpu-quota": CpuQuota,
    "swapping": Swapping,
    "one-way-link": OneWayLink,
    "invalid-declared-file": InvalidDeclaredFile,
    "wrong-secret": WrongSecret,
    "wrong-certificate": WrongCertificate,
    "clock-behind": ClockBehind,
    "many-short-scripts": ManyShortScripts,
    "no-file-descriptors": NoFileDescriptors,
}
