"""The scenarios: the columns of the matrix, and the other causes for which /readyz fails."""

import dataclasses

import faults
from faults import Fault


@dataclasses.dataclass(frozen=True)
class Replies:
    """What Redis' tools see of the faulty node."""

    # The start of the reply to PING.
    ping: str = "PONG"
    # `slave down`, `unchanged`, or None if it is unspecified.
    role: str | None = None
    fails_check: bool = True
    # A node that does not know the current passwords closes a connection at its login.
    accepts_login: bool = True


REPLICA = Replies(role="slave down")
LOADING = Replies("-LOADING", accepts_login=False)
REMOVED = Replies("-CLUSTERDOWN", "slave down", accepts_login=False)
DRAINING = Replies("-ERR this node is draining")
SERVING = Replies(role="unchanged", fails_check=False)


@dataclasses.dataclass(frozen=True)
class Scenario:
    name: str
    fault: Fault
    # Without a corresponding fault, the comparison is with a Redis that serves all clients.
    redis_fault: Fault | None
    # A part of the cause that /readyz must name on the first host. Without it, no other host may change its replies.
    cause: str | None = None
    replies: Replies = REPLICA
    # The leader, or Redis' master, before the fault.
    leader: int = 1
    order: tuple[int, ...] = (1, 2, 3)
    # Whether any node can serve writes during the fault.
    can_serve: bool = True
    is_permanent: bool = False
    is_managed: bool = False
    disk_size: str = "2g"
    flags: tuple[str, ...] = ()
    redis_flags: tuple[str, ...] = ()
    # For so many seconds, a node waits for the fault to end before it sends its clients away.
    grace_period: int = 0
    # The fault lasts for at least so many seconds. A column without a duration has a fault that ends by itself.
    duration: int = 0
    # Whether all nodes have the problem, so that none may change its role.
    is_shared: bool = False
    # Whether the fault is on `Site.unused`, so that no request may fail.
    is_harmless: bool = False
    # Whether it saturates the CPUs, so that no other trial may run at the same time.
    is_exclusive: bool = False

    @property
    def is_partition(self) -> bool:
        return self.fault is faults.partition


# Exceeds the sum of Redis' failover, `hold-max` and the allowance, so a client that resumes only afterwards fails.
DURATION = 30
COLUMNS = [
    Scenario("crash", faults.crash, faults.crash, duration=DURATION),
    Scenario("restart", faults.restart, faults.restart),
    Scenario("restart-unused", faults.restart_unused, faults.restart_unused, leader=2, is_harmless=True),
    Scenario("partitioned-leader", faults.partition, faults.partition, "has no quorum", duration=DURATION),
    Scenario(
        "partitioned-follower",
        faults.partition,
        faults.partition,
        "no leader is reachable",
        leader=2,
        duration=DURATION,
    ),
    Scenario("freeze", faults.freeze, faults.freeze, duration=DURATION),
    Scenario("bulk-job", faults.bulk_job, faults.redis_runs_bulk_job, is_shared=True, is_exclusive=True),
    Scenario(
        "disk-pause",
        faults.hang_all_disks,
        faults.hang_all_disks,
        can_serve=False,
        redis_flags=("--appendfsync", "always"),
        duration=20,
        is_shared=True,
    ),
    Scenario("outage", faults.crash_others, faults.crash_others, "has no quorum", can_serve=False, duration=DURATION),
]

SMALL_DISKS = {"disk_size": "24m", "flags": ("--segment-bytes=1mb", "--snapshot-log-bytes=1mb")}
# No node is better off than another. The duration exceeds `hold-max`, after which a node would send its clients away.
SHARED = {"can_serve": False, "is_shared": True, "duration": 12}
CAUSES = [
    Scenario(
        "long-command",
        faults.run_endless_script,
        faults.redis_runs_endless_script,
        "EVAL_RO is still running",
        grace_period=120,
    ),
    Scenario(
        "apply-paused",
        faults.exhaust_memory,
        faults.redis_stalls,
        "apply is paused",
        flags=("--process-memory-max=256mb",),
    ),
    Scenario("removed", faults.remove, None, "has been removed", REMOVED, is_permanent=True),
    Scenario(
        "commit-stalled",
        faults.hang_other_disks,
        faults.redis_pauses_replicas,
        "has not reached a quorum",
        SERVING,
        **SHARED,
    ),
    Scenario("lagging", faults.block_own_log, faults.redis_breaks_own_link, "too far behind the leader", leader=2),
    Scenario("writes-stalled", faults.block_forwarding, faults.redis_breaks_own_link, "do not reach the log", leader=2),
    Scenario("disk-full", faults.fill_own_disk, faults.redis_fills_own_disk, "the disk is full", **SMALL_DISKS),
    Scenario(
        "quorum-disk-full",
        faults.fill_other_disks,
        faults.redis_fills_other_disks,
        "disks of too many voters are full",
        # No node can write, and this one can still read and delete.
        SERVING,
        **SHARED,
        **SMALL_DISKS,
    ),
    Scenario(
        "other-cluster", faults.form_second_cluster, None, "serves another cluster", order=(2, 3, 1), is_managed=True
    ),
    Scenario(
        "awaiting-vote", faults.rejoin_without_vote, faults.lose_disk, "not yet taken over the vote", SERVING, leader=2
    ),
    Scenario("starting", faults.start_without_peers, faults.redis_loads_slowly, "waiting for", LOADING),
    Scenario("draining", faults.drain, faults.redis_shuts_down, "draining", DRAINING),
]
SCENARIOS = COLUMNS + CAUSES
