"""rolling.py OLD NEW: three nodes of OLD become NEW under load, one after the other, and go back as far as promised. One of
them moves to another address. The mixed cluster applies every command that writes, and each version starts from snapshots
that the other has written.

Exits with 1 if a client of a node that was not replaced met an error, if anything that was acknowledged is lost, or if the
nodes differ.
"""

import contextlib
import pathlib
import sys
import threading
import time

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
import contents
import data
from harness import UNAVAILABLE, Client, Cluster, Node, Ports, Servers, until

# Writes of each client before the next node is replaced.
WRITES_BETWEEN = 50


class Load(threading.Thread):
    """A client that writes and reads what it has written; it belongs to one node, and goes to the next if that stops."""

    def __init__(self, node: int, number: int):
        super().__init__(daemon=True)
        self.node, self.key = node, f"client-{node}-{number}"
        self.acknowledged = self.unknown = 0
        self.listed = set()
        self.pause = 0.0
        self.errors, self.stops, self.ends = [], False, False

    def run(self):
        at = self.node
        while not self.ends:
            try:
                with Client(Ports.of(at).resp) as client:
                    while not self.ends:
                        self.step(client)
                        if at != self.node and not self.stops:
                            break  # Home again.
                at = self.node
            except UNAVAILABLE as error:
                if not self.stops or at != self.node:
                    self.errors.append(f"{time.strftime('%X')} {self.key} on node {at}: {error}")
                    time.sleep(0.1)
                at = self.node % 3 + 1

    def step(self, client: Client):
        began = time.monotonic()
        try:
            counted = client("INCR", self.key)
        except OSError:
            self.unknown += 1
            raise
        self.acknowledged += 1
        client("RPUSH", self.key + ":list", counted)
        self.listed.add(counted)
        if int(client("GET", self.key)) < counted:
            self.errors.append(f"{self.key}: read what was old")
        self.pause = max(self.pause, time.monotonic() - began)
        time.sleep(0.01)

    def wrong(self, client: Client):
        counter = int(client("GET", self.key))
        if not self.acknowledged <= counter <= self.acknowledged + self.unknown:
            yield f"{self.key} is {counter}: {self.acknowledged} were acknowledged, {self.unknown} are unknown"
        there = [int(element) for element in client("LRANGE", self.key + ":list", 0, -1)]
        if lost := self.listed - set(there):
            yield f"{self.key}:list has lost {sorted(lost)}"
        if there != sorted(set(there)):
            yield f"{self.key}:list has an element twice, or in another place"


def goes_on(loads: list):
    """Waits until every client has written some more."""
    enough = {load: load.acknowledged + WRITES_BETWEEN for load in loads}

    def write():
        return all(load.acknowledged >= writes for load, writes in enough.items())

    until("all clients to write", write, 60, explain=lambda: [load.errors[-3:] for load in loads])


def replace(node: Node, binary: str, loads: list, title: str):
    node.api("/v1/snapshots", "POST", {"node": node.number})
    own = [load for load in loads if load.node == node.number]
    for load in own:
        load.stops = True
    node.stop()
    node.command[0] = binary
    node.start()
    node.wait_until_ready()
    for load in own:
        load.stops = False
    goes_on(loads)
    cluster = node.api("/v1/cluster")
    versions = {number: (member["report"] or {}).get("version") for number, member in cluster["nodes"].items()}
    print(f"node {node.number} is {title}; versions {versions}, feature level {cluster['feature_level']}", flush=True)


def write_everything(nodes: Cluster, prefix: str) -> None:
    with contextlib.ExitStack() as stack:
        to = data.Writer([stack.enter_context(node.client()) for node in nodes])
        data.users_and_settings(to)
        data.round(to, prefix)


def rows_of(node: Node) -> list:
    """What a node holds, without the keys of the load."""
    with node.client() as client:
        rows = [*contents.keys(client), *contents.others(client, data.SETTINGS, [data.SCRIPT_DIGEST])]
    return [row for row in rows if not row[1].startswith("client-")]


def differing(nodes: Cluster, expected: list, when: str) -> list[str]:
    differences = ((node, contents.differences(expected, rows_of(node))) for node in nodes)
    return [f"{when}, node {node.number}: {what}" for node, found in differences for what in found]


def level_of(node: Node) -> int:
    """The feature level that the node's program knows."""
    return node.api("/v1/cluster")["nodes"][str(node.number)]["report"]["feature_level"]


def main():
    old, new = sys.argv[1:] if len(sys.argv) == 3 else sys.exit(__doc__)
    with Servers() as servers:
        nodes = Cluster(servers, old)
        nodes.wait_until_ready()
        known = level_of(nodes[1])
        write_everything(nodes, "old:")
        loads = [Load(node.number, number) for node in nodes for number in range(3)]
        for load in loads:
            load.start()
        goes_on(loads)
        # With its new program node 1 gets another address. Nobody tells the others, which look in their membership.
        own, moved = f"127.0.0.1:{Ports.of(1).peer}", f"127.0.0.1:{Ports.of(4).peer}"
        nodes[1].command += ["--peer-bind", moved, "--peers", nodes.peers.replace(own, moved)]
        for number in (1, 2):
            replace(nodes[number], new, loads, "new")
        write_everything(nodes, "mixed:")
        expected = rows_of(nodes[3])
        wrong = differing(nodes, expected, "in the mixed cluster")
        # Back, before the last node is new; then all.
        for number in (2, 1):
            replace(nodes[number], old, loads, "old again")
        wrong += differing(nodes, expected, "after the rollback")
        for node in nodes:
            replace(node, new, loads, "new")
        knows = level_of(nodes[1])
        until(f"feature level {knows}", lambda: nodes[1].api("/v1/cluster")["feature_level"] == knows, 60, UNAVAILABLE)
        if knows == known:
            for node in nodes:
                replace(node, old, loads, "old again")
        else:
            print(f"the feature level has risen from {known}: there is no way back")
            for node in nodes:
                replace(node, new, loads, "restarted at that level")
        for load in loads:
            load.ends = True
        for load in loads:
            load.join(60)
        wrong += differing(nodes, expected, "after the upgrade")
        wrong += [error for load in loads for error in load.errors]
        for node in nodes:
            with node.client() as client:
                wrong += [f"node {node.number}: {what}" for load in loads for what in load.wrong(client)]
        for what in wrong:
            print(what)
        writes = sum(load.acknowledged for load in loads)
        print(f"{2 * writes} writes, longest pause {max(load.pause for load in loads):.2f} s, {len(wrong)} faults")
        for node in nodes:
            node.stop()
    sys.exit(1 if wrong else 0)


main()
