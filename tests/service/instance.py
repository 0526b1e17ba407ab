"""A process of the example service, with the example's own settings."""

import contextlib
import json
import pathlib
import re
import subprocess
import tomllib
from collections.abc import Iterator
from typing import Any, NamedTuple

from harness import Process, Servers, http, until

SETTINGS = pathlib.Path(__file__).resolve().parents[2] / "examples/service/settings"


class LockEvent(NamedTuple):
    time: str
    kind: str
    token: int


class Instance(Process):
    """Instances 1 to 3 form the cluster, and later ones join it. Their data is in the current directory."""

    def __init__(self, servers: Servers, binary: pathlib.Path, number: int):
        self.number, self.port, self.peer_port = number, 7100 + number, 17100 + number
        self.address, self.admin = f"127.0.0.1:{3000 + number}", f"127.0.0.1:{8100 + number}"
        # Lets a firewall rule tell the instances' connections apart.
        self.source = f"127.0.1.{number}"
        settings = tomllib.loads((SETTINGS / f"{min(number, 3)}.toml").read_text()) | {"bind-outgoing": self.source}
        if number > 3:
            del settings["restore-from"]
            settings["join"] = re.sub(r"\d=", "", settings.pop("peers"))
            settings |= {"node": number, "data-dir": f"data/{number}", "admin-bind": self.admin}
            settings |= {"peer-bind": f"127.0.0.1:{self.peer_port}", "resp-bind": f"127.0.0.1:{self.port}"}
        self.directory = pathlib.Path(settings["data-dir"])
        file = servers.directory / f"{number}.toml"
        file.write_text("".join(f"{name} = {json.dumps(value)}\n" for name, value in settings.items()))
        super().__init__(servers, f"instance-{number}", binary, file, self.address)

    def request(self, path: str, body: object = None, session: str | None = None) -> Any:
        return http(f"http://{self.address}{path}", "POST" if body else "GET", body, session)

    def is_ready(self) -> bool:
        self.check()
        try:
            self.request("/ready")
        except OSError:
            return False
        return True

    def wait_until_ready(self) -> None:
        until(f"{self.name} to become ready", self.is_ready)

    def lock_events(self) -> list[LockEvent]:
        found = re.findall(r"^(\S+) .* reports (started|stopped) token=(\d+)\n", self.log.read_text(), re.MULTILINE)
        return [LockEvent(time, kind, int(token)) for time, kind, token in found]

    @contextlib.contextmanager
    def partitioned(self) -> Iterator[None]:
        """Drops the packets between this instance and its peers. Its users still reach it."""
        rules = [f"--{side} {self.source}" for side in ("source", "destination")]
        rules += [f"--{side} {self.peer_port}" for side in ("sport", "dport")]

        def iptables(action: str) -> None:
            for rule in rules:
                subprocess.run(f"iptables --wait {action} INPUT -p tcp {rule} -j DROP".split(), check=True)

        iptables("--append")
        yield
        iptables("--delete")
