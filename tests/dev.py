"""The cluster of `quorate dev --json`, which restarts killed nodes by itself."""

import contextlib
import json
import pathlib
import subprocess
import time
from collections.abc import Iterator
from typing import Any, Self

from harness import Failed, http
from harness.installation import Installation


class Report:
    """What `dev` or tests/production has written to a file so far."""

    def __init__(self, log: pathlib.Path):
        self.log = log
        self.read_bytes = 0
        self.read: list[dict[str, Any]] = []

    def events(self, kind: str) -> Iterator[dict[str, Any]]:
        with open(self.log, "rb") as file:
            file.seek(self.read_bytes)
            # The last one may be half-written.
            lines = [line for line in file.read().splitlines(keepends=True) if line.endswith(b"\n")]
        self.read_bytes += sum(map(len, lines))
        self.read += [json.loads(line) for line in lines if line.startswith(b"{") and line.endswith(b"}\n")]
        return (event for event in self.read if event["event"] == kind)

    def started(self, node: int) -> dict[str, Any]:
        """The last start of a node: `pid`, `admin` and more."""
        return [event for event in self.events("node-started") if event["node"] == node][-1]

    def process_of(self, node: int) -> int:
        return self.started(node)["pid"]

    def ask(self, node: int, path: str, body: object = None) -> Any:
        """Returns the JSON of a /v1 route, True for another route, and None after an error."""
        with contextlib.suppress(OSError):
            started, method = self.started(node), "GET" if body is None else "POST"
            if "installation" in started:
                installation = Installation(started["host"], pathlib.Path(started["installation"]))
                response = installation.api(path, method, body, timeout=10)
            else:
                response = http(started["admin"] + path, method, body, timeout=10)
            return (response or {}) if path.startswith("/v1") else True
        return None

    def leader(self, *asked: int) -> int | None:
        """The node on which all of these agree."""
        said = {(self.ask(node, "/v1/node") or {}).get("leader") for node in asked}
        return said.pop() if len(said) == 1 else None

    def are_ready(self) -> bool:
        return all(self.ask(node, "/readyz") for node in (1, 2, 3))


class DevCluster(Report):
    """Three nodes that serve; the options behind `settings` are those of `quorate serve`."""

    def __init__(self, quorate: str | pathlib.Path, folder: pathlib.Path, base_port: int, *settings: str):
        super().__init__(folder.with_suffix(".log"))
        self.folder = folder
        self.ports = [base_port + number for number in range(3)]
        command = [quorate, "dev", "--json", "--dir", folder, "--base-port", str(base_port), "--start-max", "180s"]
        with open(self.log, "w", encoding="utf-8") as log:
            # In a session of its own: a signal to the suite must not end the cluster before its clients.
            self.process = subprocess.Popen(
                [*command, "--", *settings], stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )

    def __enter__(self) -> Self:
        # Its own check comes last: after it nobody else writes.
        while self.process.poll() is None and not list(self.events("checked")):
            time.sleep(0.05)
        if self.process.poll() is not None:
            raise Failed(f"the cluster did not come up:\n{self.log.read_text()}")
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind:
            for log in sorted(self.folder.glob("node-*/log.txt")):
                print(f"--- {log.parent.name}, the end of its log", *log.read_text().splitlines()[-40:], sep="\n")
        self.process.terminate()
        self.process.wait()
