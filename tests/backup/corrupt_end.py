"""Follows the runbook's remedy for a corrupt newest segment: move it away, verify, and transfer leadership if needed.

A new leader downloads that segment only if its own log has no timestamp to compare with the file's name. So the
corruption either blocks the uploads, or they continue behind it. The remedy must work in both cases.
"""

import pathlib
from typing import Any

from common import quorate, require
from harness import QUORATE, UNAVAILABLE, Cluster, Node, Ports, Servers, call, until


def status(cluster: Cluster) -> dict[str, Any]:
    return cluster.leader().api("/v1/archive")


def wait_for_uploads(cluster: Cluster) -> None:
    applied = cluster.leader().api("/v1/node")["applied"]

    def has_caught_up() -> bool:
        now = status(cluster)
        return (
            not now["error"] and now["snapshot"] and any(one["last"]["index"] >= applied for one in now["restorable"])
        )

    until("the archive to catch up", has_caught_up, 60, UNAVAILABLE, lambda: status(cluster))


def transfer(cluster: Cluster) -> None:
    quorate("cluster", "transfer", "--url", cluster.leader().url)


def flip_last_bit(segment: pathlib.Path) -> None:
    data = bytearray(segment.read_bytes())
    data[-1] ^= 1
    segment.write_bytes(data)


def corrupt_newest(cluster: Cluster, archive: pathlib.Path) -> pathlib.Path:
    wait_for_uploads(cluster)
    segment = max(archive.glob("*/log/*.log"))
    flip_last_bit(segment)
    transfer(cluster)
    return segment


def unnoticed(cluster: Cluster, archive: pathlib.Path) -> pathlib.Path:
    segment = corrupt_newest(cluster, archive)
    wait_for_uploads(cluster)
    return segment


def blocking(cluster: Cluster, archive: pathlib.Path) -> pathlib.Path:
    def attempt() -> pathlib.Path | None:
        # Snapshots purge the logs, and the entries of a membership change have no timestamp. An attempt fails if the
        # leader adds one that has.
        leader, follower, _ = cluster.roles()
        wait_for_uploads(cluster)
        for node in cluster:
            node.api("/v1/backups", "POST")
        for change in ("demote", "promote"):
            quorate("cluster", change, follower.number, "--force", "--url", leader.url)
        segment = corrupt_newest(cluster, archive)
        until(
            "an upload or its failure", lambda: status(cluster)["error"] or max(segment.parent.glob("*.log")) > segment
        )
        if segment.name in (status(cluster)["error"] or ""):
            return segment
        flip_last_bit(segment)
        return None

    return until("the corrupt segment to block the uploads", attempt)


def check_remedy(cluster: Cluster, archive: pathlib.Path, segment: pathlib.Path) -> None:
    call(cluster[1].port, "SET", "after", "2")
    require(segment.name in quorate("verify", archive, succeeds=False), f"verify does not name {segment}")
    is_newest = segment == max(segment.parent.glob("*.log"))
    segment.rename(archive.parent / segment.name)
    wait_for_uploads(cluster)
    # Only a segment that is still the newest is uploaded again.
    verified = quorate("verify", archive, succeeds=is_newest)
    if not is_newest:
        require("is missing" in verified, f"verify does not report the missing file:\n{verified}")
        transfer(cluster)
    call(cluster[1].port, "SET", "repaired", "3")
    wait_for_uploads(cluster)

    member = ["--node=4", f"--peers=4=127.0.0.1:{Ports.of(4).peer}"]
    quorate("restore", archive, "--data-dir", archive.parent / "node-4", *member)
    restored = Node(cluster.servers, QUORATE, 4, *member)
    restored.wait_until_ready()
    values = call(restored.port, "MGET", "before", "after", "repaired")
    require(values == [b"1", b"2", b"3"], f"the restored cluster has {values}")


def main() -> None:
    for corrupt in (unnoticed, blocking):
        with Servers() as servers:
            archive = servers.directory / "archive"
            cluster = Cluster(
                servers, QUORATE, f"--archive={archive}", "--archive-interval=50ms", "--log-kept-bytes-max=0"
            )
            wait_for_uploads(cluster)
            call(cluster[1].port, "SET", "before", "1")
            check_remedy(cluster, archive, corrupt(cluster, archive))
        print(f"ok: the latest state is restorable after the remedy for a corrupt segment ({corrupt.__name__})")


main()
