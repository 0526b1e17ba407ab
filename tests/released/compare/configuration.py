"""Configuration files and environment variables, by the settings that `serve --print-config` derives from them."""

import os
import pathlib
import re
import subprocess
import tempfile
from collections.abc import Iterator
from typing import Any

from checks import Check, Probe
from differences import ABSENT

MEMBER = 'node = 1\npeers = "1=127.0.0.1:14421"\npeer-bind = "127.0.0.1:14421"\n'
# The text of a file after MEMBER, or environment variables.
CONFIGURATIONS: dict[str, str | dict[str, str]] = {
    "units": 'heartbeat = "50ms"\nelection = "2s"\nhold-max = "1m"\nsegment-bytes = "4MiB"\nhold-bytes-max = "64mb"',
    "plain numbers": "threads = 2\nsegment-bytes = 4194304\nbatch-requests-max = 100",
    "switches": 'protected-mode = false\nmetrics-open = "on"\nsentinel-auth = "YES"',
    "choices": 'read-mode = "local"\nlog-engine = "sled"\nlog-format = "json"\nlog-level = "debug"',
    "addresses": 'resp-bind = "127.0.0.1:14401 [::1]:14401"\nannounce-host = "localhost"\nadmin-bind = ""',
    "a list": 'sentinel-names = ["a", "b"]',
    "a Sentinel port": 'sentinel-bind = "127.0.0.1:14431"',
    "comments": "# a comment\n\nthreads = 2 # another",
    "underscores": 'hold_max = "5s"',
    "an unknown setting": "unknown = 1",
    "a cluster setting": 'maxmemory = "1gb"',
    "an invalid duration": 'election = "soon"',
    "an election shorter than a heartbeat": 'heartbeat = "2s"\nelection = "1s"',
    "invalid TOML": "threads =",
    "variables": {"QUORATE_THREADS": "3", "QUORATE_READ_MODE": "local", "QUORATE_METRICS_OPEN": "1"},
    "empty variables": {"QUORATE_JOIN": "", "QUORATE_ANNOUNCE_RESP": ""},
    "an unknown variable": {"QUORATE_UNKNOWN": "1"},
    "variables of a Kubernetes service": {"QUORATE_PORT": "tcp://127.0.0.1:14401", "QUORATE_SERVICE_PORT": "14401"},
    "an invalid variable": {"QUORATE_THREADS": "many"},
}


def probes(release: pathlib.Path, subject: pathlib.Path) -> Iterator[Probe]:
    defaults = [observe(binary, "") for binary in (release, subject)]
    yield "configuration: defaults", *defaults
    for name, configuration in CONFIGURATIONS.items():
        old, new = (
            changes(base, observe(binary, configuration))
            for binary, base in zip((release, subject), defaults, strict=True)
        )
        yield f"configuration: {name}", ABSENT if old["exit"] and not new["exit"] else old, new


def changes(defaults: dict[str, Any], settings: dict[str, Any]) -> dict[str, Any]:
    """Omits the defaults, so that a changed one is reported only once."""
    return {name: value for name, value in settings.items() if name == "exit" or defaults.get(name) != value}


def observe(binary: pathlib.Path, configuration: str | dict[str, str]) -> dict[str, Any]:
    text, variables = (configuration, {}) if isinstance(configuration, str) else ("", configuration)
    environment = {name: value for name, value in os.environ.items() if not name.startswith("QUORATE_")} | variables
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as file:
        file.write(MEMBER + text + "\n")
        file.flush()
        command = [binary, "serve", "--config", file.name, "--print-config"]
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=False)
    return {"exit": done.returncode} | dict(re.findall(r'^([a-z-]+) *= *("[^"]*"|\S+)', done.stdout, re.MULTILINE))


CHECK = Check("configuration", probes)
