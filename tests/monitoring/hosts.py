"""Clusters of three hosts, set up as in production: a shared secret, a password, admin tokens and a TLS port.

Each host is a network namespace on one bridge, with a tmpfs as its data volume, so that other users of the machine's
disk cause no finding. The caller runs in namespaces of its own, and everything here ends with them.
"""

import contextlib
import os
import pathlib
import secrets
import subprocess
import sys

from common import issue_certificate, shell
from harness import QUORATE, http, until

WORK = pathlib.Path("/run/monitoring")
ADMIN_TOKEN, READ_TOKEN, PASSWORD, SECRET = (WORK / name for name in ("token", "read-token", "password", "secret"))


def prepare():
    shell(f"""mount -t tmpfs none /run
        mkdir -m 700 {WORK}
        ip link set lo up
        ip link add lan address 02:00:00:00:00:01 up type bridge
        ip addr add 10.9.0.1/16 dev lan""")
    for file in (ADMIN_TOKEN, READ_TOKEN, PASSWORD, SECRET):
        file.touch(0o600)
        file.write_text(secrets.token_hex(16))


class Host:
    """One host and its node. Change `settings` and `environment` before `start`."""

    def __init__(self, subnet, number):
        self.number, self.name, self.address = number, f"h{subnet}-{number}", f"10.9.{subnet}.{number}"
        self.url = f"http://{self.address}:8379"
        self.directory = WORK / self.name
        self.data, self.log = self.directory / "data", self.directory / "log"
        self.process, self.is_connected, self.environment = None, False, {}
        self.settings = {
            "node": number,
            "peers": ",".join(f"{peer}=10.9.{subnet}.{peer}:16379" for peer in (1, 2, 3)),
            "data-dir": self.data,
            "segment-bytes": "4mb",
            "admin-bind": f"{self.address}:8379",
            "secret-file": SECRET,
            "requirepass-file": PASSWORD,
            "admin-token-file": ADMIN_TOKEN,
            "admin-read-token-file": READ_TOKEN,
            "tls-port": 6380,
            "tls-auth-clients": "no",
            "tls-cert-file": self.directory / "node.crt",
            "tls-key-file": self.directory / "node.key",
        }
        shell(f"""mkdir -p {self.data}
            mount -t tmpfs -o size=512m,mode=700 none {self.data}
            ip netns add {self.name}
            ip -n {self.name} link set lo up""")
        issue_certificate(self.directory, days=365)

    def connect(self, delay_switch=None):
        """Plugs the host into the bridge. With `delay_switch`, the cable is slow while that file exists."""
        outer, inner = self.name, f"{self.name}-in"
        if delay_switch:
            script = pathlib.Path(__file__).with_name("delay_line.py")
            subprocess.Popen([sys.executable, script, outer, inner, delay_switch], start_new_session=True)
            until("the delay line to start", lambda: inner in shell("ip -brief link"))
        else:
            shell(f"ip link add {outer} type veth peer name {inner}")
        shell(f"""ip link set {outer} master lan up
            ip link set {inner} netns {self.name}
            ip -n {self.name} addr add {self.address}/16 dev {inner}
            ip -n {self.name} link set {inner} up""")
        self.is_connected = True

    def start(self):
        if not self.is_connected:
            self.connect()
        flags = [word for name, value in self.settings.items() for word in (f"--{name}", str(value))]
        environment = [f"{name}={value}" for name, value in self.environment.items()]
        with open(self.log, "ab") as log:
            command = ["ip", "netns", "exec", self.name, "env", *environment, QUORATE, "serve", *flags]
            # Linux shares the CPUs between sessions. In the browser's session, a node would wait for its rendering.
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )

    def kill(self):
        self.process.kill()
        self.process.wait()

    def get(self, path):
        """Returns the body of a successful response of the admin API, or None."""
        with contextlib.suppress(OSError):
            return http(self.url + path, token=READ_TOKEN.read_text(), timeout=10)

    def cli(self, *arguments):
        environment = os.environ | {"QUORATE_URL": self.url, "QUORATE_TOKEN_FILE": str(ADMIN_TOKEN)}
        return subprocess.run([QUORATE, *arguments], env=environment, capture_output=True, text=True, check=False)

    def redis(self, *arguments, lines=""):
        """Runs one command, or else those in `lines`."""
        environment = os.environ | {"REDISCLI_AUTH": PASSWORD.read_text()}
        command = ["redis-cli", "-e", "-h", self.address, *map(str, arguments)]
        return subprocess.check_output(command, env=environment, input=lines, text=True)


def wait_until_ready(hosts: list[Host]) -> None:
    until("the nodes to be ready", lambda: all(host.get("/readyz") is not None for host in hosts))


class Cluster:
    def __init__(self, subnet):
        self.subnet, self.hosts = subnet, [Host(subnet, number) for number in (1, 2, 3)]
        self.observer, self.victim = self.hosts[0], self.hosts[2]
        self.load = None

    def start(self):
        for host in self.hosts:
            host.start()

    def wait_until_led_by(self, leader):
        def leads():
            leader.cli("cluster", "transfer", str(leader.number))
            return (leader.get("/v1/node") or {}).get("leader") == leader.number

        wait_until_ready(self.hosts)
        until(f"node {leader.number} to lead", leads)

    def start_load(self, rate):
        addresses = [f"{host.address}:6379" for host in self.hosts]
        options = f"--mix set=1,get=1 --keys 1000 --connections 6 --duration 1h --rate {rate}".split()
        command = [QUORATE, "bench", *addresses, *options, "--password-file", PASSWORD]
        self.load = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def stop(self):
        self.load.kill()
        for host in self.hosts:
            host.kill()
