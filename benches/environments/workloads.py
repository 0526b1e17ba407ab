"""The servers and workloads of the benchmark, and the environments in which a default run measures each workload."""

from dataclasses import dataclass

# The column title of each server.
SERVERS = {"redis": "HA Redis", "disk": "defaults", "memory": "memory, lease", "before": "defaults, before"}
KEYS = 10_000
BACKGROUND_RATE = 1000

NETWORKS = ("data-centre", "three-zones")
MAIN = ("local", *NETWORKS)
EVERYWHERE = ("slow-disk", *MAIN)


@dataclass(frozen=True)
class Workload:
    name: str
    # Of `quorate bench`.
    options: str
    environments: tuple[str, ...]
    # Where the client runs and connects:
    #   leader    on the host of the leader or primary
    #   remote    on another host, connected to the leader or primary
    #   follower  on a follower's host, connected to that follower; with Redis, like `remote`
    #   reader    like `follower`; with Redis, like `leader`, which is its best case
    #   replica   like `follower`; with Redis, on a replica's host, connected to that replica
    client: str = "leader"
    has_background_writes: bool = False

    def is_profile(self) -> bool:
        return self.options.startswith("--profile")


def sets(connections: int) -> str:
    return f"SET, {connections} connection{'s' if connections > 1 else ''}"


REMOTE_SET = "SET, 1 remote connection to the leader"
FOLLOWER_SET = "SET, 1 remote connection to its local follower"
FOLLOWER_GET = "GET on a follower, during writes"
WORKLOADS = [
    Workload(sets(1), "--mix set -c 1", EVERYWHERE),
    Workload(sets(2), "--mix set -c 2", NETWORKS),
    Workload(sets(4), "--mix set -c 4", MAIN),
    Workload(sets(8), "--mix set -c 8", NETWORKS),
    Workload(sets(50), "--mix set -c 50", EVERYWHERE),
    Workload(sets(200), "--mix set -c 200", EVERYWHERE),
    Workload(REMOTE_SET, "--mix set -c 1", NETWORKS, "remote"),
    Workload(FOLLOWER_SET, "--mix set -c 1", ("three-zones",), "follower"),
    Workload("GET, 1 connection", "--mix get -c 1", MAIN),
    Workload("GET, 50 connections", "--mix get -c 50", ("local",)),
    Workload(FOLLOWER_GET, "--mix get -c 1", EVERYWHERE, "reader", has_background_writes=True),
    Workload("the same, with Redis on a replica", "--mix get -c 1", ("three-zones",), "replica", True),
    Workload("NodeAPI P1, at 10 times its rate", "--profile P1 --scale 10", NETWORKS),
    Workload("NodeAPI P2", "--profile P2", NETWORKS),
    Workload("NodeAPI P3", "--profile P3", MAIN),
]
