"""too_old.py OLD NEW: nodes of NEW never share a cluster with nodes of OLD, which is older than the last release.

The node that arrives is refused, and the running cluster keeps serving. Stopping all nodes once upgrades the cluster.
"""

import contextlib
import hashlib
import pathlib
import shutil
import subprocess
import sys
import time
from collections.abc import Iterable

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
import contents
import data
from check import served_too_early
from harness import TIMEOUT, UNAVAILABLE, Cluster, Failed, Node, Servers, call, until

# The refusal names both: the release to upgrade through, and the upgrade with downtime.
WAYS_FORWARD = ("0.7.0", "stop all nodes")
# In seconds. Nothing signals that a node will never be admitted, and an admission takes about one.
ADMISSION_TIMEOUT = 10
COUNTER = "counter"


def expect_none(problems: Iterable[str]) -> None:
    if problems := list(problems):
        raise Failed("\n".join(problems[:40]))


def fill(nodes: Cluster) -> list:
    """Writes every kind of data, into a snapshot and into the log behind it. Returns the contents."""
    nodes.wait_until_ready()
    with contextlib.ExitStack() as stack:
        to = data.Writer([stack.enter_context(node.client()) for node in nodes])
        data.users_and_settings(to)
        data.round(to, "first:")
        nodes[1].api("/v1/snapshots", "POST")
        data.round(to, "second:")
    return rows_of(nodes[1])


def rows_of(node: Node) -> list:
    with node.client() as client:
        rows = [*contents.keys(client), *contents.others(client, data.SETTINGS, [data.SCRIPT_DIGEST])]
    return [row for row in rows if row[1] != COUNTER]


def expect_served(nodes: Iterable[Node], expected: list) -> None:
    for node in nodes:
        node.wait_until_ready()
        call(node.port, "INCR", COUNTER)
        expect_none(f"node {node.number}: {wrong}" for wrong in contents.differences(expected, rows_of(node)))


def expect_members(node: Node, expected: list[int]) -> None:
    if (members := sorted(map(int, node.api("/v1/cluster")["nodes"]))) != expected:
        raise Failed(f"the members are {members}: expected {expected}")


def files_of(directory: pathlib.Path) -> dict[pathlib.Path, tuple[int, str]]:
    """The modification time and the digest of everything below a directory."""

    def digest(path: pathlib.Path) -> str:
        return hashlib.sha256(path.read_bytes()).hexdigest() if path.is_file() else ""

    return {path: (path.stat().st_mtime_ns, digest(path)) for path in directory.rglob("*")}


def start_as(node: Node, binary: str) -> None:
    node.log.write_text("")
    node.command[0] = binary
    node.start()


def start_joining(cluster: Cluster, binary: str) -> Node:
    return Node(cluster.servers, binary, 4, f"--join=127.0.0.1:{cluster[1].ports.peer}", "--announce-host=127.0.0.1")


def expect_refusal(node: Node, files_before: dict[pathlib.Path, tuple[int, str]]) -> None:
    """The node exits by itself, says what to do, and has written nothing."""
    try:
        status = node.process.wait(TIMEOUT)
    except subprocess.TimeoutExpired:
        raise Failed(f"{node.name} still runs beside older nodes after {TIMEOUT} s") from None
    node.stop()
    # A negative status is a signal.
    if status <= 0:
        raise Failed(f"{node.name} ended with status {status}: expected an error")
    output, files = node.log.read_text(), files_of(node.directory)
    expect_none(f"the refusal does not contain {words!r}" for words in WAYS_FORWARD if words not in output)
    paths = sorted(files.keys() | files_before.keys())
    expect_none(f"{path} has changed" for path in paths if files.get(path) != files_before.get(path))


def expect_left_out(node: Node, running: list[Node]) -> None:
    """The node may exit or keep trying, but it never serves. Meanwhile, no request to the others fails."""

    def has_started() -> bool:
        return node.process.poll() is not None or node.api("/livez") is not None

    def is_serving() -> bool:
        with contextlib.suppress(*UNAVAILABLE):
            return call(node.port, "DBSIZE", timeout=1) is not None
        return False

    until(f"{node.name} to start", has_started, retry=UNAVAILABLE)
    deadline = time.monotonic() + ADMISSION_TIMEOUT
    while time.monotonic() < deadline:
        for member in running:
            call(member.port, "INCR", COUNTER)
        if is_serving():
            raise Failed(f"{node.name} serves clients beside newer nodes")
    # Status 2 is an invalid command line, with which it would not have met the cluster.
    if node.process.poll() == 2:
        raise Failed(f"{node.name} has not started:\n{node.last_lines()}")
    node.stop()


def a_new_node_refuses_an_old_cluster(servers: Servers, old: str, new: str) -> None:
    nodes = Cluster(servers, old)
    expected, member = fill(nodes), nodes[3]

    member.stop()
    files = files_of(member.directory)
    start_as(member, new)
    expect_refusal(member, files)
    expect_served([nodes[1], nodes[2]], expected)

    # As after the replacement of its disk.
    kept = member.directory.rename(servers.directory / "kept")
    start_as(member, new)
    expect_refusal(member, {})
    shutil.rmtree(member.directory, ignore_errors=True)
    kept.rename(member.directory)

    expect_refusal(start_joining(nodes, new), {})

    start_as(member, old)
    expect_served(nodes, expected)
    expect_members(nodes[1], [1, 2, 3])


def a_new_cluster_refuses_an_old_node(servers: Servers, old: str, new: str) -> None:
    nodes = Cluster(servers, old)
    expected, upgraded, forgotten = fill(nodes), [nodes[1], nodes[2]], nodes[3]
    for node in nodes:
        node.stop()
    for node in upgraded:
        start_as(node, new)
    expect_served(upgraded, expected)

    start_as(forgotten, old)
    expect_left_out(forgotten, upgraded)
    # Its directory is still usable.
    start_as(forgotten, new)
    expect_served(nodes, expected)

    expect_left_out(start_joining(nodes, old), nodes.nodes)
    expect_served(nodes, expected)
    expect_members(nodes[1], [1, 2, 3])


def stopping_all_nodes_upgrades(servers: Servers, old: str, new: str) -> None:
    nodes = Cluster(servers, old)
    expected = fill(nodes)
    for node in nodes:
        node.stop()
    for node in nodes:
        start_as(node, new)
    expect_none(served_too_early(nodes.nodes, None))
    expect_served(nodes, expected)


def main() -> None:
    old, new = sys.argv[1:] if len(sys.argv) == 3 else sys.exit(__doc__)
    for test in (stopping_all_nodes_upgrades, a_new_node_refuses_an_old_cluster, a_new_cluster_refuses_an_old_node):
        with Servers() as servers:
            test(servers, old, new)
        print(f"ok: {test.__name__.replace('_', ' ')}", flush=True)


if __name__ == "__main__":
    main()
