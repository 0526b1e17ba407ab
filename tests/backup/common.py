"""The binary, the cluster and the background workload of both parts of the suite."""

import contextlib
import json
import os
import signal
import subprocess

from cluster import PEERS, REDIS, Node, until

QUORATE = os.environ["QUORATE"]


def require(condition, message):
    if not condition:
        raise SystemExit(f"FAILED: {message}")


def quorate(*arguments, succeeds=True):
    """Runs the binary, and returns both of its outputs."""
    done = subprocess.run([QUORATE, *map(str, arguments)], capture_output=True, text=True, check=False, timeout=900)
    output = done.stdout + done.stderr
    require((done.returncode == 0) == succeeds, f"quorate {arguments[0]} exited with {done.returncode}:\n{output}")
    return output


@contextlib.contextmanager
def three_nodes(work, *flags):
    """Runs a cluster, and prints the end of each node's log after a failure."""
    nodes = [Node(QUORATE, work / f"node-{n}", n, f"--node={n}", f"--peers={PEERS}", *flags) for n in (1, 2, 3)]
    try:
        for node in nodes:
            node.start()
        for node in nodes:
            node.ready()
        yield nodes
    except BaseException:
        for node in nodes:
            print(f"--- node {node.number}\n{node.last_lines()}")
        raise
    finally:
        for node in nodes:
            node.end(signal.SIGKILL)


def leader(nodes):
    found = []

    def is_known():
        found[:] = [node for node in nodes if node.ask("/v1/node").get("leader") == node.number]
        return len(found) == 1

    until("the cluster has a leader", is_known)
    return found[0]


class Bench:
    """`quorate bench` at a fixed rate through all nodes, until it is stopped."""

    def __init__(self, rate, *options):
        addresses = ",".join(f"127.0.0.1:{REDIS + number}" for number in (1, 2, 3))
        command = [QUORATE, "bench", addresses, "--json", "-d", "1h", "-c", "12", f"--rate={rate}", *options]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def stop(self):
        """Returns its report."""
        was_running = self.process.poll() is None
        self.process.send_signal(signal.SIGINT)
        report, errors = self.process.communicate(timeout=120)
        require(was_running and report, f"quorate bench has failed:\n{errors}")
        return json.loads(report)
