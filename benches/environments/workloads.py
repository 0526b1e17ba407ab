"""The servers and workloads of the benchmark, and the environments in which a default run measures each workload."""

from dataclasses import dataclass

import conditions
from harness.production import FSYNC_MS

# The column title of each server.
SERVERS = {
    "redis": "HA Redis",
    "disk": "defaults",
    "memory": "memory, lease",
    "before": "defaults, before",
    "before-memory": "memory, lease, before",
}
KEYS = 10_000
BACKGROUND_RATE = 1000

NETWORKS = ("data-centre", "three-zones")
EVERYWHERE = ("local", "slow-disk", *NETWORKS)
# Only workloads that can log in run in this environment.
PRODUCTION = "production"
ENVIRONMENTS = conditions.ENVIRONMENTS | {
    PRODUCTION: conditions.Environment("Production profile", fsync_min_us=1000 * FSYNC_MS)
}
DEPLOYED = (PRODUCTION, "three-zones")
SHARED, POOL = ", shared", ", pool"


@dataclass(frozen=True)
class Workload:
    name: str
    # Of `quorate bench`, or the name of an application.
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
    # What the report shows: `p50` or `rate`.
    quantity: str = "p50"

    def runs_in(self, environment: str, is_full: bool) -> bool:
        return environment in self.environments or (is_full and environment != PRODUCTION)

    def is_application(self) -> bool:
        return not self.options.startswith("--")

    def is_profile(self) -> bool:
        return self.options.startswith("--profile")


def concurrent(command: str, connections: int, environments: tuple[str, ...]) -> Workload:
    name = f"{command} with {connections} connection{'s' if connections > 1 else ''}"
    quantity = "rate" if connections >= 50 else "p50"
    return Workload(name, f"--mix {command.lower()} -c {connections}", environments, quantity=quantity)


def application(name: str, program: str, quantity: str = "p50", also: tuple[str, ...] = ()) -> Workload:
    return Workload(name, program, ("local", *also), "reader", quantity=quantity)


def shared_and_pooled(name: str, program: str, pause_ms: int = 0) -> list[Workload]:
    return [
        Workload(f"ioredis {name}{suffix}", f"ioredis {program} {sharing} {pause_ms}", DEPLOYED, "reader")
        for suffix, sharing in ((SHARED, "shared"), (POOL, "pool"))
    ]


WORKLOADS = [
    concurrent("SET", 1, EVERYWHERE),
    concurrent("SET", 4, ()),
    concurrent("SET", 50, ()),
    concurrent("SET", 200, EVERYWHERE),
    Workload("SET from another host to the leader", "--mix set -c 1", (), "remote"),
    Workload("SET from another host to its follower", "--mix set -c 1", ("three-zones",), "follower"),
    concurrent("GET", 1, ()),
    concurrent("GET", 200, ("local",)),
    Workload("GET on a follower during writes", "--mix get -c 1", EVERYWHERE, "reader", has_background_writes=True),
    Workload("the same with Redis on a replica", "--mix get -c 1", (), "replica", has_background_writes=True),
    Workload("NodeAPI P1 at 10 times its rate", "--profile P1 --scale 10", ()),
    Workload("NodeAPI P2", "--profile P2", NETWORKS),
    Workload("NodeAPI P3", "--profile P3", ()),
    application("application's GET", "get"),
    application("GET during scripts", "reads_during_scripts"),
    application("GET in a full cache", "reads_in_cache"),
    application("read-only EVALSHA", "reading_script"),
    application("RPOP of an empty queue", "empty_pop"),
    application("application's SET", "set"),
    application("PUBLISH until delivery", "publish"),
    application("LPUSH until delivery", "push"),
    application("rate limiter", "rate_limiter"),
    application("session store", "session_store"),
    application("lock with 8 contenders", "lock", "rate"),
    application("Celery task", "celery", also=DEPLOYED),
    application("BullMQ job", "bullmq 1", also=DEPLOYED),
    application("50 BullMQ jobs at a time", "bullmq 50", "rate", also=DEPLOYED),
    application("BullMQ backlog", "bullmq_backlog", "rate"),
    *shared_and_pooled("sessions", "sessions"),
    *shared_and_pooled("MULTI limiter", "limiter"),
    *shared_and_pooled("paced sessions", "sessions", pause_ms=100),
    *shared_and_pooled("paced MULTI limiter", "limiter", pause_ms=100),
]
