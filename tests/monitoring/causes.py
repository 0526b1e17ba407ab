"""Injects faults of clients, data, hosts and set-up. The doctor must name each in time, and then fall silent.

The commands of the printed remedy are run while the fault lasts. If the case names one as its fix, the finding must end
without any other repair.

Each case has a cluster and a thread of its own. Faults hit node 2, and the doctor is that of node 1.
"""

import argparse
import concurrent.futures
import json
import signal
import sys
import threading
import time

import cause_cases
import host_cases
import remedies
from cause_cases import Cause
from common import start_cluster
from harness import UNAVAILABLE, Failed, Node, Servers, until

CAUSES = host_cases.CAUSES | cause_cases.CAUSES
# The time in which the doctor must name a cause, and must fall silent after its repair.
REPORT_TIMEOUT = 60
POLL_INTERVAL = 1
TICK_INTERVAL = 0.25


def watch(cause, what, condition):
    """Polls the doctor until `condition` accepts its report. Returns the time that this took."""
    start = time.monotonic()
    while not condition(report := cause.cluster[1].api("/v1/doctor/full")):
        if time.monotonic() - start > REPORT_TIMEOUT:
            raise Failed(f"timed out waiting for {what}: {json.dumps(report)}")
        if cause.keeps_readiness and (unready := [n.name for n in cause.cluster if not n.api("/v1/node")["ready"]]):
            raise Failed(f"a client's fault has made {unready} not ready")
        time.sleep(POLL_INTERVAL)
    return time.monotonic() - start


def keep_injecting(cause, is_done):
    while not is_done.wait(TICK_INTERVAL):
        cause.tick()


def follow_remedy(cause: Cause) -> list[str]:
    """Runs the remedy's commands up to the fix, and returns them. Any later ones are alternatives."""
    followed = []
    for words in remedies.commands(
        cause.reported["remedy"], {"FILE": str(cause.directory / "backup")} | dict(cause.placeholders)
    ):
        if " ".join(words).startswith(cause.alternatives):
            continue
        cause.run_command(words)
        followed.append(" ".join(words))
        if cause.fix and followed[-1].startswith(cause.fix):
            watch(
                cause,
                "the remedy to work",
                lambda report: all(one["id"] != cause.finding for one in report["findings"]),
            )
            return followed
    if cause.fix:
        raise Failed(f"the remedy lacks the command {cause.fix!r}: {cause.reported['remedy']}")
    return followed


def run(cause):
    cluster = cause.cluster
    cluster.wait_until_ready()

    def leads():
        # `Cluster.leader` would also check the processes of other cases, which may be stopping.
        cluster[1].api("/v1/leader/transfer", "POST", {"to": 1})
        return all(node.api("/v1/node")["leader"] == 1 for node in cluster)

    until("node 1 to lead", leads, retry=UNAVAILABLE)
    watch(cause, "a healthy cluster", lambda report: not report["findings"])
    cause.inject()
    is_done = threading.Event()
    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        ticks = thread.submit(keep_injecting, cause, is_done)
        try:
            named = watch(cause, "the cause", cause.is_named)
            public = json.dumps(cluster[1].api("/v1/doctor"))
            followed = follow_remedy(cause)
        finally:
            is_done.set()
            ticks.result()
    if leaked := [name for name in cause.sources if name in public]:
        raise Failed(f"{leaked} appear without admin rights: {public}")
    cause.repair()
    silent = watch(cause, "silence", lambda report: not report["findings"])
    return f"{cause.finding} in {named:.0f} s, followed {followed}, silent in {silent:.0f} s"


def run_case(servers, name, index):
    """Returns whether the case has passed."""
    cause = CAUSES[name](servers.directory / f"{name}.files")
    # With the default election timeout, a busy machine causes `slow-link`.
    cause.cluster = start_cluster(servers, name, index, "--election=3s", *cause.flags)
    try:
        print(f"ok {name}: {run(cause)}")
    except (Failed, *UNAVAILABLE) as error:
        print(f"FAILED {name}: {error!r}", *(f"--- {n.name}\n{n.last_lines()}" for n in cause.cluster), sep="\n")
        return False
    finally:
        for node in cause.cluster:
            node.stop(signal.SIGKILL)
        cause.cleanup.close()
    return True


def main():
    parser = argparse.ArgumentParser(prog="tests/monitoring/run causes", description=__doc__)
    parser.add_argument("cases", nargs="*", metavar="CASE", help=f"default: all of {', '.join(CAUSES)}")
    parser.add_argument("--jobs", type=int, default=5, help="how many cases run at once")
    arguments = parser.parse_args()
    if unknown := set(arguments.cases) - set(CAUSES):
        parser.error(f"unknown cases {sorted(unknown)}: expected some of {list(CAUSES)}")
    with Servers("/run/causes") as servers, concurrent.futures.ThreadPoolExecutor(arguments.jobs) as threads:
        Node.secret_file(servers)
        runs = [threads.submit(run_case, servers, name, index) for index, name in enumerate(arguments.cases or CAUSES)]
        passed = [one.result() for one in runs]
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
