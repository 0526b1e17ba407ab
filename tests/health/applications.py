"""The applications of a site: the rows of the matrix, and their processes. The programs are in clients/.

A program gets the labels of its rows as arguments, and the site as JSON in the variable SITE. It has the settings that
docs/clients.md advises, and lists the hosts in the site's order. For each request, job or message, it prints the label,
the monotonic time and the result, separated by tabs. The result is an error, or `ok` and the item that was received.
A producer's job is its label and the time. Requests start at multiples of the interval on the monotonic clock.
"""

import itertools
import json
import pathlib
import sys
import time
from typing import NamedTuple

from harness import Process, Servers
from hosts import BALANCER, NAME, PASSWORD, REDIS, SENTINEL, Host

CLIENTS = pathlib.Path(__file__).with_name("clients")
PYTHON, NODE = (sys.executable, CLIENTS / "python_clients.py"), ("node", CLIENTS / "node_clients.cjs")
PROGRAMS = {
    "predis": ("php", CLIENTS / "predis.php"),
    "redis-rb": ("ruby", CLIENTS / "redis_rb.rb"),
    **dict.fromkeys(("redis-py", "redis-py-new", "rq"), PYTHON),
    **dict.fromkeys(("ioredis", "ioredis-new", "bullmq", "node-redis"), NODE),
}
# These open a new connection for each request.
SHORT_LIVED = ("predis", "redis-rb", "redis-py-new", "ioredis-new")
# The producers' list, the subscribers' channel and the caching clients' key.
PRODUCED, CHANNEL, CACHED = "produced", "news", "flag"
# The item of a monitor that has raised its alert.
LINK_DOWN = "link-down"
LATEST_ITEM = "latest-item"
# A higher rate of requests would saturate a debug build.
REQUEST_INTERVAL, REQUEST_TIMEOUT, SENTINEL_TIMEOUT = 1, 15, 2
# The retries that docs/clients.md advises for redis-py and redis-rb.
RETRIES, RETRY_BACKOFF_BASE, RETRY_BACKOFF_MAX = 10, 0.05, 1


class Row(NamedTuple):
    role: str
    library: str
    # `haproxy`, `sentinel`, or `node` for the first host's own address.
    route: str

    def __str__(self) -> str:
        return " ".join(self)

    @property
    def rediscovers(self) -> bool:
        """Whether it moves to another node without a lost connection."""
        return self.route == "haproxy" or self.library in SHORT_LIVED

    @property
    def futile_retries(self) -> float:
        """The seconds for which it retries a request at the same address, before it queries the Sentinels again."""
        if self.route != "sentinel" or PROGRAMS[self.library] != PYTHON or self.role not in ("producer", "worker"):
            return 0
        return sum(min(RETRY_BACKOFF_MAX, RETRY_BACKOFF_BASE * 2**retry) for retry in range(1, RETRIES + 1))


def on_both_routes(role: str, *libraries: str) -> list[Row]:
    return [Row(role, library, route) for library in libraries for route in ("haproxy", "sentinel")]


PRODUCERS = on_both_routes("producer", "redis-py", "ioredis") + [
    Row("producer", each, "sentinel") for each in SHORT_LIVED
]
WORKERS = on_both_routes("worker", "rq", "bullmq")
# These receive the items of the witness.
CONSUMERS = [
    *WORKERS,
    *on_both_routes("subscriber", "redis-py", "ioredis"),
    *on_both_routes("cache", "redis-py", "node-redis"),
]
NODE_MONITOR = Row("monitor", "redis-py", "node")
ROWS = [*PRODUCERS, *CONSUMERS, *on_both_routes("monitor", "redis-py"), NODE_MONITOR]


class Result(NamedTuple):
    time: float
    # None after a success.
    error: str | None
    item: str


def process_name(row: Row) -> str:
    """Rows share a process to save CPU time. A worker has its own, because its exit is a result."""
    if row.role == "worker":
        return "-".join(row)
    return f"{row.role}-{PROGRAMS[row.library][1].stem}"


class Applications:
    def __init__(self, servers: Servers, hosts: list[Host], rows: list[Row]):
        site = {"name": NAME, "password": PASSWORD, "hosts": [host.address for host in hosts]}
        site |= {"redis_port": REDIS, "sentinel_port": SENTINEL, "balancer_port": BALANCER}
        site |= {"interval": REQUEST_INTERVAL, "timeout": REQUEST_TIMEOUT, "sentinel_timeout": SENTINEL_TIMEOUT}
        site |= {"retries": RETRIES, "backoff_base": RETRY_BACKOFF_BASE, "backoff_max": RETRY_BACKOFF_MAX}
        site |= {"produced": PRODUCED, "channel": CHANNEL, "cached": CACHED, "link_down": LINK_DOWN}
        site |= {"latest_item": str(servers.directory / LATEST_ITEM)}
        servers.environment["SITE"] = json.dumps(site)
        self.rows, self.processes = rows, {}
        for name, group in itertools.groupby(sorted(rows, key=process_name), process_name):
            members = list(group)
            self.processes[name] = Process(servers, name, *PROGRAMS[members[0].library], *members)

    def has_exited(self, row: Row) -> bool:
        return self.processes[process_name(row)].process.poll() is not None

    def results(self, since: float = 0) -> dict[Row, list[Result]]:
        results: dict[str, list[Result]] = {str(row): [] for row in self.rows}
        for process in self.processes.values():
            for line in process.log.read_text(errors="replace").split("\n")[:-1]:
                match line.split("\t", 2):
                    case label, stamp, result if label in results and float(stamp) >= since:
                        status, _, item = result.partition(" ")
                        error = None if status == "ok" else result
                        results[label].append(Result(float(stamp), error, "" if error else item))
        return {row: results[str(row)] for row in self.rows}

    def is_between_requests(self) -> bool:
        """Whether no short-lived client has a connection, or is about to open one."""
        tick = time.monotonic() // REQUEST_INTERVAL * REQUEST_INTERVAL
        results = self.results(tick)
        is_done = all(results[row] for row in self.rows if row.library in SHORT_LIVED)
        return is_done and time.monotonic() < tick + 0.8 * REQUEST_INTERVAL

    def explain(self, row: Row, results: list[Result]) -> str:
        """Why a row that has these results is not served."""
        if self.has_exited(row):
            last_line = self.processes[process_name(row)].last_lines().rpartition("\n")[2]
            return f"its process has exited: {last_line}"
        return next((result.error for result in reversed(results) if result.error), "no error")
