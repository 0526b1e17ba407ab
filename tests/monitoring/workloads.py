"""Runs ordinary workloads, each on a cluster of its own. The doctor must raise no warning."""

import argparse
import contextlib
import os
import pathlib
import subprocess
import sys
import time

from common import ROOT, start_cluster
from harness import QUORATE, Cluster, Failed, Servers, call, until

WORK = pathlib.Path(os.environ["QUORATE_WORK"])
POLL_INTERVAL = 5
# Longer than the windows of the findings about growth and pending entries.
APPLICATION_SECONDS = 60


def bench(cluster, seconds, *options):
    return [QUORATE, "bench", *(f"127.0.0.1:{node.port}" for node in cluster), "-d", f"{seconds}s", *options]


def nodeapi(cluster, arguments):
    return bench(cluster, arguments.nodeapi_seconds, "--profile", arguments.profile)


def cache(cluster, _):
    call(cluster[1].port, "CONFIG", "SET", "maxmemory", "8mb", "maxmemory-policy", "allkeys-lru")
    options = "--mix set=1,get=2 --key-pattern zipf --size 10000 --rate 500 -c 6"
    return bench(cluster, 2 * APPLICATION_SECONDS, *options.split())


def strays(cluster: Cluster, _: argparse.Namespace) -> list[object]:
    return [sys.executable, "-B", pathlib.Path(__file__).with_name("strays.py"), cluster[1].port, cluster[2].port]


def celery(*_):
    return [WORK / "venv/bin/python", "-B", ROOT / "tests/programs/celery_check.py"]


def bullmq(*_):
    return ["node", WORK / "bullmq_check.mjs"]


WORKLOADS = {workload.__name__: workload for workload in (nodeapi, cache, strays, celery, bullmq)}


def run(name, cluster, arguments):
    """Returns a summary of the run."""
    # The applications run until this file counts two more failovers. There are none here, so it only ends the run.
    kills = cluster.servers.directory / "kills"
    kills.write_text("0")
    variables = {"QUORATE_SURVIVORS": f"{cluster[2].port},{cluster[3].port}", "QUORATE_KILLS": str(kills)}
    until("a healthy cluster", lambda: cluster[1].api("/v1/doctor")["status"] == "ok")
    start, polls, warnings, infos = time.monotonic(), 0, [], set()
    command = list(map(str, WORKLOADS[name](cluster, arguments)))
    with subprocess.Popen(command, env=os.environ | variables, stdout=subprocess.DEVNULL) as process:
        while process.returncode is None:
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(POLL_INTERVAL)
            elapsed, polls = time.monotonic() - start, polls + 1
            if elapsed > APPLICATION_SECONDS:
                kills.with_suffix(".new").write_text("2")
                kills.with_suffix(".new").replace(kills)
            for finding in cluster[1].api("/v1/doctor")["findings"]:
                if finding["severity"] == "info":
                    infos.add(finding["id"])
                else:
                    warnings.append(finding["id"])
                    print(f"{name}, after {elapsed:.0f} s: {finding['id']}: {finding['evidence']}")
    if process.returncode != 0 or warnings:
        raise Failed(f"{name}: exit status {process.returncode}; warnings: {sorted(set(warnings))}")
    if name == "cache" and b"evicted_keys:0" in call(cluster[1].port, "INFO", "stats"):
        raise Failed("the cache has not become full")
    commands = sum(node["commands"] for node in cluster[1].api("/v1/stats")["nodes"].values())
    return f"{commands} commands in {elapsed:.0f} s, no warning in {polls} diagnoses; info: {sorted(infos)}"


def main():
    parser = argparse.ArgumentParser(prog="tests/monitoring/run workloads", description=__doc__)
    parser.add_argument("workloads", nargs="*", metavar="WORKLOAD", help=f"default: all of {', '.join(WORKLOADS)}")
    parser.add_argument("--nodeapi-seconds", type=int, default=420)
    parser.add_argument("--profile", default="P1", help="of NodeAPI")
    arguments = parser.parse_args()
    if unknown := set(arguments.workloads) - set(WORKLOADS):
        parser.error(f"unknown workloads {sorted(unknown)}: expected some of {list(WORKLOADS)}")
    for index, name in enumerate(arguments.workloads or WORKLOADS):
        with Servers(f"/run/{name}") as servers:
            cluster = start_cluster(servers, "node", index, volume="4g")
            cluster.wait_until_ready()
            print(f"ok {name}: {run(name, cluster, arguments)}")


if __name__ == "__main__":
    sys.exit(main())
