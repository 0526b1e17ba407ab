"""HAProxy in front of a site, with the configuration of the manual."""

import csv
import pathlib
import re

from harness import Process, Servers, http
from hosts import BALANCER, PASSWORD, REDIS, Host

MANUAL = pathlib.Path(__file__).parents[2] / "docs/hsts.md"
STATISTICS = 8404


def manual_backend(hosts: list[Host]) -> str:
    """The manual's check and servers. The first host is its local server, and the others are its backup."""
    lines = re.search(r"# Keeping HAProxy\n.*?```haproxy\n(.*?)```", MANUAL.read_text(), re.DOTALL)[1].splitlines()
    check = [line.replace("PASSWORD", PASSWORD) for line in lines if not line.startswith("server ")]
    local, backup = (line.split(maxsplit=3)[3] for line in lines if line.startswith("server "))
    servers = [f"server {host.name} {host.address}:{REDIS} {local if host is hosts[0] else backup}" for host in hosts]
    return "".join(f"  {line}\n" for line in check + servers)


def start(servers: Servers, hosts: list[Host]) -> None:
    config = servers.directory / "haproxy.cfg"
    config.write_text(
        "global\n  nbthread 1\n  maxconn 200\n"
        "defaults\n  mode tcp\n  timeout connect 2s\n  timeout client 1h\n  timeout server 1h\n"
        f"listen statistics\n  mode http\n  bind 127.0.0.1:{STATISTICS}\n  stats uri /\n"
        f"listen redis\n  bind 127.0.0.1:{BALANCER}\n{manual_backend(hosts)}"
    )
    Process(servers, "haproxy", "haproxy", "-db", "-f", config)


def passing() -> set[str]:
    """The names of the hosts that pass HAProxy's check."""
    rows = csv.DictReader(http(f"http://127.0.0.1:{STATISTICS}/;csv").splitlines())
    return {row["svname"] for row in rows if row["check_status"] and row["status"].startswith("UP")}
