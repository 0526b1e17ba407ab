"""Checks what nodes say: nothing during a rolling restart, and the right cause when their own disk is slow."""

import pathlib
import shutil
import time

from common import shell, start_cluster
from harness import UNAVAILABLE, Failed, Servers, call, until

# Longer than two diagnoses, after which the doctor would log an unreachable node.
DOWN_SECONDS = 15


def complaints(*nodes):
    lines = [f"{node.name}: {line}" for node in nodes for line in node.log.read_text().splitlines()]
    return [line for line in lines if " WARN " in line or " ERROR " in line]


def stay_down(peer, seconds):
    """Keeps the cluster writing for a while."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        call(peer.port, "INCR", "counter")
        call(peer.port, "BLPOP", "nothing", 0.5)


def a_rolling_restart_logs_no_warning(cluster):
    before = complaints(*cluster)
    for node, seconds in zip(cluster.roles(), (DOWN_SECONDS, 0, DOWN_SECONDS), strict=True):
        node.stop()
        stay_down(next(peer for peer in cluster if peer is not node), seconds)
        node.start()
        cluster.wait_until_ready()
    if new := [line for line in complaints(*cluster) if line not in before]:
        raise Failed("\n".join(new))


def a_node_that_does_not_return_is_a_warning(cluster):
    node, *peers = cluster.roles()
    node.stop()
    for text in ("has not returned after a graceful shutdown", 'id="node-unreachable"'):
        until(text, lambda text=text: any(text in line for line in complaints(*peers)), 120)


def a_replaced_host_does_not_warn_of_its_former_id(cluster):
    leader, node, _ = cluster.roles()
    node.stop()
    for path in node.directory.iterdir():
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    node.log.write_text("")
    node.start()
    cluster.wait_until_ready()
    stay_down(leader, 5)
    # The node logs its readiness periodically, so it may report the short time before it votes.
    if lines := [line for line in complaints(node) if "has not yet taken over the vote" not in line]:
        raise Failed("\n".join(lines))


def a_slow_disk_is_not_blamed_on_the_quorum(cluster):
    """After a change of the leader, the node follows no leader until it has fsynced its vote."""
    servers, node = cluster.servers, cluster[3]
    library, switch = servers.directory / "slow_disk.so", servers.directory / "slow"
    shell(f"cc -shared -fPIC -DDELAY_MS=7000 -o {library} '{pathlib.Path(__file__).with_name('slow_disk.c')}'")
    node.stop()
    node.command = ["env", f"LD_PRELOAD={library}", f"SLOW_DISK_SWITCH={switch}", *node.command]
    node.start()
    cluster.wait_until_ready()

    def transfer(number):
        until("a transfer", lambda: cluster[1].api("/v1/leader/transfer", "POST", {"to": number}), retry=UNAVAILABLE)

    def is_diagnosed():
        call(cluster[1].port, "INCR", "counter")
        return any(finding["id"] == "slow-fsync" for finding in cluster[1].api("/v1/doctor")["findings"])

    transfer(1)
    switch.touch()
    until("the doctor to name the disk", is_diagnosed)
    transfer(2)
    troubles = set()
    for _ in range(25):
        stay_down(cluster[1], 1)
        troubles.add(node.api("/v1/node")["trouble"])
    if any("quorum" in text or "no leader" in text for text in troubles) or "its disk is too slow" not in str(troubles):
        raise Failed(f"the node reports {troubles}")


def main():
    tests = [
        a_rolling_restart_logs_no_warning,
        a_node_that_does_not_return_is_a_warning,
        a_replaced_host_does_not_warn_of_its_former_id,
        a_slow_disk_is_not_blamed_on_the_quorum,
    ]
    for index, test in enumerate(tests):
        with Servers(f"/run/advice-{index}") as servers:
            cluster = start_cluster(servers, "node", index)
            cluster.wait_until_ready()
            test(cluster)
        print(f"ok {test.__name__}")


if __name__ == "__main__":
    main()
