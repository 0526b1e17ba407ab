"""Three hosts with either Quorate, or Redis and Redis Sentinel, and the faults that they can be given.

A site owns its network and mount namespaces. A host is a loopback address and a tmpfs. The firewall separates hosts
from each other, but never from clients, so a faulty node can still mislead them.
"""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import urllib.error
from typing import Any

from harness import QUORATE, Client, ErrorReply, Failed, Node, Process, Servers, http

REDIS, SENTINEL, PEER, ADMIN, BALANCER = 6379, 26379, 16379, 8379, 6380
NAME, PASSWORD = "mymaster", "the-password-of-the-site"
NUMBERS = (1, 2, 3)
# A connection between nodes starts with this magic, and has its channel in byte 12. See docs/formats.md.
HANDSHAKE_MAGIC, CHANNEL_OFFSET = b"QRTPEER\0", 12
APPEND, CONTROL, SNAPSHOT, FORWARD = 1, 2, 3, 4
REQUEST_TIMEOUT = 10
# Sentinel starts a failover after so many seconds, which is also the readiness timeout of a node.
DOWN_AFTER = 5


def run(*command: object, stdin: str | None = None) -> str:
    words = list(map(str, command))
    result = subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=90, check=False)
    if result.returncode:
        raise Failed(f"{' '.join(words)} exited with status {result.returncode}: {result.stderr}{result.stdout}")
    return result.stdout


def parse_info(info: str) -> dict[str, str]:
    return dict(line.split(":", 1) for line in info.splitlines() if ":" in line)


class Host:
    def __init__(self, servers: Servers, number: int, disk_size: str):
        self.servers, self.number, self.name, self.address = servers, number, f"host{number}", f"127.0.0.1{number}"
        self.disk = servers.directory / self.name
        self.disk.mkdir()
        run("mount", "-t", "tmpfs", "-o", f"size={disk_size}", "tmpfs", self.disk)
        self.data = self.disk / "data"
        self.data.mkdir()
        # The fsyncs of processes that start with `preload` hang while this file exists.
        self.hang_switch = self.disk / "hang"
        self.preload = ["env", f"LD_PRELOAD={os.environ['HUNG_DISK_LIBRARY']}", f"SLOW_DISK_SWITCH={self.hang_switch}"]
        # The first is the one with the data.
        self.processes: list[Process] = []

    def start(self) -> None:
        for process in self.processes:
            if not process.process:
                process.start()

    def stop(self, stop_signal: int = signal.SIGKILL) -> None:
        for process in self.processes:
            process.stop(stop_signal)

    def lose_disk(self) -> None:
        shutil.rmtree(self.data)
        self.data.mkdir()

    def fill_disk(self) -> None:
        with open(self.disk / "ballast", "ab", buffering=0) as ballast, contextlib.suppress(OSError):
            while True:
                ballast.write(bytes(1 << 20))

    def free_disk(self) -> None:
        os.unlink(self.disk / "ballast")

    def client(self, timeout: float = REQUEST_TIMEOUT, password: str | None = PASSWORD) -> Client:
        return Client(REDIS, password, timeout=timeout, host=self.address)

    def reply(self, *command: object, password: str | None = PASSWORD) -> str:
        """The reply on a new connection as text. An error reply starts with `-`, and a failed connection with `!`."""
        try:
            with self.client(password=password) as client:
                reply = client(*command)
                return reply.decode() if isinstance(reply, bytes) else str(reply)
        except ErrorReply as error:
            return f"-{error}"
        except OSError as error:
            return f"!{type(error).__name__}"

    def info(self, section: str) -> dict[str, str]:
        with self.client() as client:
            return parse_info(client("INFO", section).decode())

    def role(self, client: Client | None = None) -> str:
        """`master`, `slave up` or `slave down`, according to `INFO`; or the error. The default is a new connection."""
        info = client("INFO", "replication").decode() if client else self.reply("INFO", "replication")
        fields = parse_info(info)
        return f"{fields['role']} {fields.get('master_link_status', '')}".strip() if "role" in fields else info

    def named_master(self) -> str:
        """The address that this host's Sentinel names, `null`, or an error as in `reply`."""
        try:
            with Client(SENTINEL, timeout=REQUEST_TIMEOUT, host=self.address) as client:
                master = client("SENTINEL", "get-master-addr-by-name", NAME)
                return master[0].decode() if master else "null"
        except ErrorReply as error:
            return f"-{error}"
        except OSError as error:
            return f"!{type(error).__name__}"


class QuorateHost(Host):
    def launch(self, *flags: object, is_managed: bool) -> None:
        password = self.servers.directory / f"password-{self.number}"
        password.touch(0o600)
        password.write_text(PASSWORD)
        ports = {"resp": REDIS, "sentinel": SENTINEL, "peer": PEER, "admin": ADMIN}
        options = [f"--{kind}-bind={self.address}:{port}" for kind, port in ports.items()]
        options += [f"--node={self.number}", f"--data-dir={self.data}", f"--bind-outgoing={self.address}"]
        options += [f"--secret-file={Node.secret_file(self.servers)}", f"--requirepass-file={password}"]
        # The readiness timeout keeps its default of 5 s.
        options += ["--admin-open=yes", "--threads=1", "--heartbeat=200ms", "--election=1s"]
        if is_managed:
            self.want_voters(len(NUMBERS))
            options += [f"--peer-pattern=127.0.0.1{{1}}:{PEER}", f"--voters-file={self.disk}/voters"]
        else:
            options.append("--peers=" + ",".join(f"{number}=127.0.0.1{number}:{PEER}" for number in NUMBERS))
        self.processes = [Process(self.servers, self.name, *self.preload, QUORATE, "serve", *options, *flags)]

    def want_voters(self, count: int) -> None:
        (self.disk / "voters").write_text(f"{count}\n")

    def api(self, path: str) -> Any:
        return http(f"http://{self.address}:{ADMIN}{path}", timeout=REQUEST_TIMEOUT)

    def readiness(self) -> str:
        """`ready`, or the cause that `/readyz` names."""
        try:
            self.api("/readyz")
            return "ready"
        except urllib.error.HTTPError as error:
            return json.load(error)["detail"]
        except OSError as error:
            return f"!{type(error).__name__}"

    def is_leader(self) -> bool:
        members = self.api("/v1/cluster")["nodes"].values()
        return any(member["number"] == self.number and member["role"] == "leader" for member in members)

    def administer(self, *arguments: object) -> None:
        run(QUORATE, "cluster", "--url", f"{self.address}:{ADMIN}", *arguments)


class RedisHost(Host):
    def launch(self, master: Host, *flags: str) -> None:
        network = f"bind {self.address}\nbind-source-addr {self.address}\n"
        redis, sentinel = (self.servers.directory / f"{self.name}-{kind}.conf" for kind in ("redis", "sentinel"))
        replicas = [f"127.0.0.1{number}" for number in NUMBERS if number != master.number]
        # Like a Quorate node, the master rejects writes that no other host receives.
        redis.write_text(
            f'{network}port {REDIS}\ndir "{self.data}"\nrequirepass {PASSWORD}\nmasterauth {PASSWORD}\n'
            'save ""\nappendonly yes\nrepl-diskless-sync-delay 0\nmin-replicas-to-write 1\nmin-replicas-max-lag 5\n'
            + ("" if master is self else f"replicaof {master.address} {REDIS}\n")
        )
        sentinel.write_text(
            f"{network}port {SENTINEL}\nsentinel announce-ip {self.address}\n"
            f"sentinel monitor {NAME} {master.address} {REDIS} 2\nsentinel auth-pass {NAME} {PASSWORD}\n"
            f"sentinel down-after-milliseconds {NAME} {DOWN_AFTER}000\nsentinel failover-timeout {NAME} 5000\n"
            # Sentinel would take ten seconds to discover them.
            + "".join(f"sentinel known-replica {NAME} {replica} {REDIS}\n" for replica in replicas)
        )
        self.processes = [
            Process(self.servers, self.name, *self.preload, "redis-server", redis, *flags),
            Process(self.servers, f"{self.name}-sentinel", *self.preload, "redis-server", sentinel, "--sentinel"),
        ]

    def knows_site(self) -> bool:
        """Whether its Sentinel has discovered both replicas and the other Sentinels."""
        with Client(SENTINEL, host=self.address) as client:
            return b"slaves=2,sentinels=3" in client("INFO", "sentinel")


class Firewall:
    def __init__(self) -> None:
        # Marks each connection between nodes with its channel.
        magic = f"@ih,0,{8 * len(HANDSHAKE_MAGIC)} 0x{HANDSHAKE_MAGIC.hex()}"
        self.apply("add table ip site")
        self.apply("add chain ip site channels { type filter hook input priority 0; }")
        self.apply("add chain ip site faults { type filter hook input priority 1; }")
        for channel in (APPEND, CONTROL, SNAPSHOT, FORWARD):
            handshake = f"tcp dport {PEER} {magic} @ih,{8 * CHANNEL_OFFSET},8 {channel}"
            self.apply(f"add rule ip site channels {handshake} ct mark set {channel}")

    @staticmethod
    def apply(command: str) -> None:
        run("nft", "-f", "-", stdin=f"{command}\n")

    def partition(self, host: Host) -> None:
        hosts = "127.0.0.11-127.0.0.13"
        self.apply(f"add rule ip site faults ip saddr {host.address} ip daddr {host.address} accept")
        self.apply(f"add rule ip site faults ip saddr {host.address} ip daddr {hosts} drop")
        self.apply(f"add rule ip site faults ip saddr {hosts} ip daddr {host.address} drop")

    def block(self, target: Host, *channels: int) -> None:
        """Resets the connections of these channels to a Quorate node."""
        for channel in channels:
            connections = f"ip daddr {target.address} tcp dport {PEER} ct mark {channel}"
            self.apply(f"add rule ip site faults {connections} reject with tcp reset")

    def clear(self) -> None:
        self.apply("flush chain ip site faults")


class Site:
    """`site[1]` is host 1. `hosts` has the order in which clients list them."""

    def __init__(self, servers: Servers, kind: type[Host], order: tuple[int, ...], leader: int, disk_size: str):
        run("ip", "link", "set", "lo", "up")
        self.firewall = Firewall()
        self.hosts: list[Any] = [kind(servers, number, disk_size) for number in order]
        self.first = self.hosts[0]
        # A host whose data port no client uses. With `roles = "any"`, clients use the first host, even as a follower.
        self.unused = next(host for host in self.hosts if host.number != leader)
        # The seconds by which a fault that ends by itself has exceeded its intended duration.
        self.overrun = 0.0

    def __getitem__(self, number: int) -> Any:
        return next(host for host in self.hosts if host.number == number)
