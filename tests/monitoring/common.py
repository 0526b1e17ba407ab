"""The files under test, and helpers for all modes of the suite."""

import json
import pathlib
import subprocess

from harness import QUORATE, Cluster, Failed, Ports

ROOT = pathlib.Path(__file__).resolve().parents[2]
RULES = ROOT / "packaging/prometheus/quorate.rules.yml"
DASHBOARD = ROOT / "packaging/grafana/quorate.json"


def shell(lines):
    done = subprocess.run(["sh", "-ec", lines], capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise Failed(f"{lines}\n{done.stdout}{done.stderr}")
    return done.stdout


def start_cluster(servers, name, index, *flags, volume="512m"):
    """Starts three nodes on ports of their own. Each has a tmpfs, so that the machine's disk causes no finding."""
    for number in (1, 2, 3):
        data = servers.directory / f"{name}-{number}"
        shell(f"mkdir {data} && mount -t tmpfs -o size={volume},mode=700 none {data}")

    def ports(number):
        return Ports(*(base + 10 * index + number for base in (20000, 21000, 22000)))

    return Cluster(servers, QUORATE, "--segment-bytes=4mb", *flags, name=name, ports=ports)


def issue_certificate(directory, days):
    """Replaces node.crt with a self-signed certificate that expires in `days`. The key, node.key, is kept."""
    shell(f"""cd '{directory}'
        [ -e node.key ] || openssl genpkey -algorithm ec -pkeyopt ec_paramgen_curve:P-256 -out node.key
        openssl req -x509 -key node.key -days {days} -subj /CN=node -out new.crt \\
            -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE
        mv new.crt node.crt""")


def dashboard_queries():
    """Returns the title of the panel and the PromQL of each query, with Grafana's variables still in it."""
    panels = json.loads(DASHBOARD.read_text())["panels"]
    return [(panel["title"], target["expr"]) for panel in panels for target in panel.get("targets", [])]


def dashboard_variables():
    """Returns the query of each variable that Prometheus fills, in the order of their dependencies."""
    variables = json.loads(DASHBOARD.read_text())["templating"]["list"]
    return {variable["name"]: variable["query"] for variable in variables if variable["type"] == "query"}
