"""The causes in clients and data that `causes.py` injects, and the base class of all causes."""

import contextlib
import itertools
import pathlib
import socket
import ssl
import time

from common import issue_certificate, shell
from harness import UNAVAILABLE, ErrorReply, call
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
    # The starts of the commands that are not run, because the repair follows the remedy's other option.
    alternatives = ()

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

    def inject(self) -> None:
        super().inject()
        # A fast CPU uses up the default budget in less than MICROS.
        self.configure("script-max-steps", 10_000_000_000)

    def run_script(self):
        """Adjusts the script's length to this machine."""
        self.client("EVAL", SCRIPT, 1, "report:daily", self.steps)
        micros = next((entry[2] for entry in self.client("SLOWLOG", "GET", 1)), 0)
        self.steps = int(self.steps * min(8, self.MICROS / max(1, micros)))

    def tick(self):
        if next(self.numbers) % 6 == 0:
            self.run_script()


class LongCommand(Cause):
    """A script runs until its step budget ends it, and its client sends it again."""

    finding, sources, keeps_readiness = "long-command", ('EVAL_RO "while true do end"', CLIENT), False
    SECONDS = 6
    steps = 10_000_000

    def tick(self) -> None:
        """Adjusts the budget to this machine."""
        self.configure("script-max-steps", self.steps)
        start = time.monotonic()
        with contextlib.suppress(ErrorReply):
            self.client("EVAL_RO", "while true do end", 0)
        self.steps = int(self.steps * min(8, self.SECONDS / (time.monotonic() - start)))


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


CAUSES = {
    "connection-leak": ConnectionLeak,
    "memory-filling": MemoryFilling,
    "pending-entries": PendingEntries,
    "connection-limit": ConnectionLimit,
    "slow-subscriber": SlowSubscriber,
    "dropped-subscriber": DroppedSubscriber,
    "slow-reader": SlowReader,
    "failed-logins": FailedLogins,
    "hot-key": HotKey,
    "slow-command": SlowCommand,
    "long-command": LongCommand,
    "evicted-queue": EvictedQueue,
    "memory-full": MemoryFull,
    "no-permission": NoPermission,
    "no-password": NoPassword,
    "aborted-scripts": AbortedScripts,
    "untrusted-certificate": UntrustedCertificate,
    "forgotten-pause": ForgottenPause,
    "forgotten-full-pause": ForgottenFullPause,
    "many-short-scripts": ManyShortScripts,
}
