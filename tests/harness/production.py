"""The production profile: a cluster as the manual recommends it, on disks like those of real hosts.

`quorate init` and `quorate install` write each node's configuration, with a password, TLS and a memory limit. Each node
has its own ext4 volume with a journal, and a slow fsync. Applications log in as the restricted users of users.py.

`Deployment` is independent of the network and starts no node. `ProductionCluster` runs one on loopback.
"""

import contextlib
import os
import pathlib
import subprocess
from collections.abc import Sequence
from typing import Any

from . import production_check
from .client import Client
from .cluster import Cluster, Node, Ports
from .installation import Installation
from .servers import Process, Servers
from .users import PASSWORD, denials, recommended_users
from .volume import VOLUME_BYTES, Unsupported, journaled_volume
from .wait import TIMEOUT, UNAVAILABLE, Failed, until

MEMORY_BYTES = 1 << 30
FSYNC_MS = 2
# In seconds, between the death of a node and its restart, as in the systemd unit.
RESTART_DELAY = 1
SLOW_DISK = pathlib.Path(__file__).parents[1] / "monitoring/slow_disk.c"
# From a node's client port, as with `quorate dev`.
ADMIN_OFFSET, SENTINEL_OFFSET, PEER_OFFSET = 1000, 2000, 3000


class Deployment:
    """Runs `quorate init` with `options`. Install each host, start the nodes, and call `finish`.

    `cleanup` unmounts the volumes, so close it after the nodes have stopped. An fsync takes `FSYNC_MS` whatever
    disk the machine has. With `flushes`, it also waits for that disk, and so for other writes to it.
    """

    def __init__(
        self,
        cleanup: contextlib.ExitStack,
        binary: pathlib.Path,
        directory: pathlib.Path,
        hosts: Sequence[str],
        *options: str,
        memory_bytes: int = MEMORY_BYTES,
        flushes: bool = False,
    ):
        self.cleanup, self.binary, self.directory, self.memory_bytes = cleanup, binary, directory, memory_bytes
        self.bundles, self.slow_disk = directory / "quorate-cluster", directory / "slow_disk.so"
        self.installations: list[Installation] = []
        self.has_volumes, self.flushes = True, flushes
        _run("cc", "-shared", "-fPIC", f"-DDELAY_MS={FSYNC_MS}", "-o", self.slow_disk, SLOW_DISK)
        _run(binary, "init", "--dir", self.bundles, *hosts, f"--set=process-memory-max={memory_bytes}", *options)
        self.password = (self.bundles / "password").read_text().strip()

    def install(self, host: str, *settings: str, inside: Sequence[str] = ()) -> Installation:
        """Installs a host with further settings, each NAME=VALUE. The command `inside` enters the host's network."""
        etc, volume = self.directory / host / "etc", self.directory / host / "volume"
        if self.has_volumes:
            size_bytes = max(VOLUME_BYTES, 8 * self.memory_bytes)
            try:
                self.cleanup.enter_context(journaled_volume(volume, size_bytes, flushes=self.flushes))
            except Unsupported as reason:
                self.has_volumes = False
                print(f"NOT RUN: the production profile's ext4 volumes: {reason}", flush=True)
        # The hosts share one machine, so each needs its own paths, and the bundles are written again for it.
        changes = [f"--set={setting}" for setting in (f"data-dir={volume / 'data'}", *settings)]
        _run(self.binary, "init", "--dir", self.bundles, *changes)
        account = ["--run-as=root"] if os.geteuid() == 0 else []
        _run(*inside, self.binary, "install", "--dir", etc, *account, self.bundles / f"{host}.bundle")
        self.installations.append(Installation(host, etc))
        return self.installations[-1]

    def command(self, installation: Installation) -> list[Any]:
        """The command that runs a node."""
        slow_disk = ["env", f"LD_PRELOAD={self.slow_disk}", f"SLOW_DISK_SWITCH={self.slow_disk}"]
        return [*slow_disk, self.binary, "serve", "--config", installation.config]

    def finish(self) -> None:
        """Creates the users, sets `maxmemory` as docs/capacity.md advises, and checks the profile on every node."""
        commands = [("ACL", "SETUSER", name, f">{PASSWORD}", *rules) for name, rules in recommended_users().items()]

        def configure() -> list[Any]:
            with self.installations[0].admin() as admin:
                return admin.pipeline([*commands, ("CONFIG", "SET", "maxmemory", self.memory_bytes * 3 // 4)])

        until("the cluster to accept its users", configure, retry=UNAVAILABLE)
        print(production_check.check(self.installations, self.memory_bytes, FSYNC_MS, self.has_volumes), flush=True)

    def check_no_denials(self) -> None:
        """Fails if a user lacked a permission. All nodes must be running."""
        for installation in self.installations:
            with installation.admin() as admin:
                if denied := denials(admin):
                    raise Failed(f"the node of {installation.host} denied requests: {'; '.join(denied)}")


class ProductionNode(Node):
    """A node that takes its ports and credentials from its installation, and not from flags."""

    def __init__(self, servers: Servers, deployment: Deployment, installation: Installation):
        self.installation, self.number = installation, int(installation.settings["node"])
        self.ports = Ports(*(installation.address(kind)[1] for kind in Ports._fields))
        self.port, self.url = self.ports.resp, installation.url
        self.directory = pathlib.Path(installation.settings["data-dir"])
        # Linux shares the CPU between sessions, so many busy clients cannot starve a node that has its own.
        Process.__init__(self, servers, f"node-{self.number}", "setsid", *deployment.command(installation))

    def client(self, password: str | None = None, timeout: float = 30) -> Client:
        return super().client(password or self.installation.password, timeout)

    def api(self, path: str, method: str = "GET", body: object = None, **options: Any) -> Any:
        return self.installation.api(path, method, body, **options)


class ProductionCluster(Cluster):
    """A ready cluster in the profile, with further settings, each NAME=VALUE, in which `{host}` is the node's host.

    Node N is the host 127.0.0.N for its peers and the admin API. Clients find it on 127.0.0.1, at `base_port` + N - 1.
    """

    def __init__(
        self,
        servers: Servers,
        binary: pathlib.Path,
        base_port: int,
        *settings: str,
        size: int = 3,
        memory_bytes: int = MEMORY_BYTES,
    ):
        hosts = [f"127.0.0.{number}" for number in range(1, size + 1)]
        self.servers = servers
        self.deployment = Deployment(servers.cleanup, binary, servers.directory, hosts, memory_bytes=memory_bytes)
        for port, host in enumerate(hosts, base_port):
            resp, sentinel = f"127.0.0.1:{port}", f"127.0.0.1:{port + SENTINEL_OFFSET}"
            self.deployment.install(
                host,
                *(f"resp-bind={resp}", f"announce-resp={resp}", f"tls-port={port + size}"),
                *(f"sentinel-bind={sentinel}", f"announce-sentinel={sentinel}"),
                *(f"admin-bind={host}:{base_port + ADMIN_OFFSET}", f"peer-bind={host}:{base_port + PEER_OFFSET}"),
                *(setting.replace("{host}", host) for setting in settings),
            )
        self.nodes = [ProductionNode(servers, self.deployment, each) for each in self.deployment.installations]
        self.wait_until_ready()
        self.deployment.finish()


def _run(*command: Any) -> None:
    # `quorate` would read the caller's QUORATE_* variables as its settings.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("QUORATE_")}
    result = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    if result.returncode:
        line = " ".join(map(str, command))
        raise Failed(f"{line} exited with status {result.returncode}:\n{result.stdout}{result.stderr}")
