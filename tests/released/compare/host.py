"""Admin commands without flags, as cron runs them on a host whose node is configured in /etc/quorate/quorate.toml.

Each observer has its own mounts, and replaces /etc and /run there.
"""

import json
import os
import pathlib
import shutil
import subprocess
from collections.abc import Iterator
from typing import Any

from checks import Probe, Results, Scenario
from differences import ABSENT
from harness import UNAVAILABLE, Client, Process, Servers, until

CONFIG = pathlib.Path("/etc/quorate/quorate.toml")
FILES = CONFIG.parent
BINARY = pathlib.Path("/run/quorate")
# The packages create `quorate`. A site that replaces Redis may keep running its service as `redis`.
USERS = {"root": 0, "quorate": 987, "redis": 986, "nobody": 65534}
RESP_PORT = 6379
BASE = {"node": 1, "peers": "1=127.0.0.1:16379", "peer-bind": "127.0.0.1:16379", "threads": 2, "segment-bytes": "8mb"}
CERTIFICATE = {"tls-cert-file": f"{FILES}/node.crt", "tls-key-file": f"{FILES}/node.key"}
# As in docs/security.md.
TLS = CERTIFICATE | {
    "tls-port": 6380,
    "tls-ca-cert-file": f"{FILES}/ca.crt",
    "tls-auth-clients": "no",
    "admin-tls": "yes",
}
# The settings of a running node.
SETUPS: dict[str, dict[str, Any]] = {
    "defaults": {},
    "a read-only token": {"admin-read-token-file": f"{FILES}/read-token"},
    "an admin token": {"admin-token-file": f"{FILES}/token"},
    "a password": {"requirepass-file": f"{FILES}/password"},
    "TLS": TLS,
}
# Changes to the file of a node that runs with the defaults, and has not been restarted yet.
EDITS: dict[str, dict[str, Any]] = {
    "new ports": {"admin-bind": "127.0.0.1:8380", "resp-bind": "127.0.0.1:6390"},
    "TLS": TLS,
    "an admin token": {"admin-token-file": f"{FILES}/token"},
    "a token file that is missing": {"admin-token-file": f"{FILES}/missing"},
    "a password": {"requirepass-file": f"{FILES}/password"},
    "a mistake": {"admin-bnid": "127.0.0.1:8380"},
}
COMMAND_LINES = [
    "health",
    "cluster status",
    "cluster snapshot",
    "backup backup",
    "export export.rdb",
    "export export.rdb --from 127.0.0.1:6379",
    "doctor --json",
]
TLS_VARIABLES = {"QUORATE_URL": "https://localhost:8379", "QUORATE_CACERT": f"{FILES}/ca.crt"}
ISSUE_CERTIFICATES = """
key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
openssl req -x509 $key -days 30 -subj /CN=CA -keyout ca.key -out ca.crt
openssl req $key -subj /CN=a.example -keyout node.key -out node.csr
echo subjectAltName=DNS:a.example,DNS:localhost >names
openssl x509 -req -in node.csr -CA ca.crt -CAkey ca.key -CAcreateserial -days 30 -extfile names -out node.crt
"""


def observe(binary: pathlib.Path) -> Results:
    with Servers() as servers:
        host = Host(servers, binary)
        for name, settings in SETUPS.items():
            yield from host.with_node(name, settings)
        for user in ("quorate", "redis"):
            host.configure({}, user)
            yield f"host of the user {user}: doctor --config", host.run(f"doctor --json --config {CONFIG}", "root")


class Host:
    def __init__(self, servers: Servers, binary: pathlib.Path):
        assert os.readlink("/proc/self/ns/mnt") != os.readlink(f"/proc/{os.getppid()}/ns/mnt"), "mounts are private"
        self.servers, self.data = servers, servers.directory / "data"
        servers.directory.chmod(0o755)
        subprocess.run(["sh", "-ec", ISSUE_CERTIFICATES], cwd=servers.directory, capture_output=True, check=True)
        # Other users may not be able to enter the binary's directory.
        script = f'mount -t tmpfs none /run; touch {BINARY}; mount --bind "$0" {BINARY}; mount -t tmpfs none /etc'
        subprocess.run(["sh", "-ec", script, binary], check=True)
        FILES.mkdir()
        FILES.chmod(0o755)
        for name, text in {
            "passwd": "".join(f"{user}:x:{number}:{number}::/:/bin/false\n" for user, number in USERS.items()),
            "group": "".join(f"{user}:x:{number}:\n" for user, number in USERS.items()),
            "hosts": "127.0.0.1 localhost\n",
            "nsswitch.conf": "passwd: files\ngroup: files\nhosts: files\n",
            "quorate/ca.crt": (servers.directory / "ca.crt").read_text(),
            "quorate/node.crt": (servers.directory / "node.crt").read_text(),
        }.items():
            write(pathlib.Path("/etc", name), text, "root", 0o644)

    def configure(self, settings: dict[str, Any], user: str) -> None:
        """Prepares the host for a new node that runs as this user."""
        own_directory(self.data, user)
        write(FILES / "node.key", (self.servers.directory / "node.key").read_text(), user, 0o600)
        for name in ("secret", "token", "read-token", "password"):
            write(FILES / name, f"the-{name}-of-this-suite\n", user, 0o600)
        self.edit(settings)

    def edit(self, settings: dict[str, Any]) -> None:
        settings = BASE | {"data-dir": str(self.data), "secret-file": f"{FILES}/secret"} | settings
        write(CONFIG, "".join(f"{name} = {json.dumps(value)}\n" for name, value in settings.items()), "root", 0o644)

    def with_node(self, name: str, settings: dict[str, Any]) -> Iterator[tuple[str, Any]]:
        self.configure(settings, "quorate")
        as_service = ["setpriv", f"--reuid={USERS['quorate']}", f"--regid={USERS['quorate']}", "--clear-groups"]
        node = Process(self.servers, name, *as_service, BINARY, "serve", "--config", CONFIG)
        password = (FILES / "password").read_text().strip() if "requirepass-file" in settings else None

        def serves() -> bool:
            node.check()
            with Client(RESP_PORT, password) as client:
                return client("INCR", "key")

        until(f"the node with {name} to serve", serves, retry=UNAVAILABLE)
        variables = TLS_VARIABLES if "admin-tls" in settings else {}
        until("it to be ready", lambda: self.run("health", "nobody", variables)["exit"] == 0)
        for user in ("root", "quorate", "nobody"):
            yield from self.run_all(f"host with {name}, as {user}", user)
        if variables:
            yield from self.run_all(f"host with {name} and variables, as root", "root", variables)
        for edit, changes in EDITS.items() if not settings else ():
            self.edit(changes)
            yield from self.run_all(f"host edited for {edit}, as root", "root")
        node.stop()

    def run_all(self, situation: str, user: str, variables: dict[str, str] | None = None) -> Iterator[tuple[str, Any]]:
        for line in COMMAND_LINES:
            yield f"{situation}: {line}", self.run(line, user, variables)

    def run(self, line: str, user: str, variables: dict[str, str] | None = None) -> dict[str, Any]:
        """Runs a command without a terminal. Cron sends mail if it prints anything that is not redirected."""
        home = own_directory(self.servers.directory / "home", user)
        done = subprocess.run(
            [BINARY, *line.split()],
            cwd=home,
            env={"HOME": str(home), "TMPDIR": str(home), "PATH": "/usr/bin:/bin"} | (variables or {}),
            user=USERS[user],
            group=USERS[user],
            extra_groups=[],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        if line.startswith("doctor") and done.stdout:
            # Warnings depend on the machine's disk and load.
            return {"exit": 0 if done.returncode == 1 else done.returncode, "verdict": "given"}
        if done.returncode:
            return {"exit": done.returncode}
        return {"exit": 0, "stdout": "text" if done.stdout else "empty", "stderr": "text" if done.stderr else "empty"}


def write(path: pathlib.Path, text: str, user: str, mode: int) -> None:
    path.write_text(text)
    path.chmod(mode)
    os.chown(path, USERS[user], USERS[user])


def own_directory(path: pathlib.Path, user: str) -> pathlib.Path:
    """Makes an empty directory that only this user may enter."""
    shutil.rmtree(path, ignore_errors=True)
    path.mkdir(0o700)
    os.chown(path, USERS[user], USERS[user])
    return path


def pair(old: dict[str, Any], new: dict[str, Any]) -> Iterator[Probe]:
    """Compares only the exit status unless both succeed. A release that prints its usage lacks the feature."""
    for name, after in new.items():
        before = old.get(name, ABSENT)
        if before == ABSENT or (before == {"exit": 2} != after):
            yield name, ABSENT, after
        elif before["exit"] or after["exit"]:
            yield name, {"exit": before["exit"]}, {"exit": after["exit"]}
        else:
            yield name, before, after
    yield from ((name, before, ABSENT) for name, before in old.items() if name not in new)


CHECK = Scenario("host", observe, pair=pair)
