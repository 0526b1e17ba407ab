"""The witness: the counterpart of each application, on a healthy host.

It takes the producers' jobs. It also sends a series of items, which are rising numbers: as jobs to the workers, as
messages to the subscribers, and as the value that the caching clients read. So an application that only gets replies
from a host that the others have left behind makes no progress.
"""

import collections
import itertools
import threading
import time
from collections.abc import Iterator

from applications import CACHED, CHANNEL, CONSUMERS, LATEST_ITEM, NODE, PRODUCED, WORKERS, Applications, Row
from harness import Process, Servers, until
from hosts import PASSWORD, REDIS, Host
from redis import Redis, RedisError
from redis.backoff import NoBackoff
from redis.retry import Retry
from rq import Queue

FEED_INTERVAL, RETRY_BACKOFF, WITNESS_TIMEOUT = 2, 0.1, 3


class Witness:
    def __init__(self, servers: Servers, hosts: list[Host], applications: Applications):
        self.hosts, self.applications = hosts, applications
        # The witness does not use this host.
        self.avoided: Host | None = None
        self.wants_pause, self.is_paused = False, False
        self.resumed = threading.Event()
        self.item = 0
        # When each job of a producer was sent, and when it was taken.
        self.taken: dict[str, list[tuple[float, float]]] = collections.defaultdict(list)
        self.latest_item = servers.directory / LATEST_ITEM
        self.latest_item.touch()
        Process(servers, "witness-bullmq", *NODE, "--feed", *(row for row in WORKERS if row.library == "bullmq"))
        threading.Thread(target=self.run, daemon=True).start()

    def run(self) -> None:
        for host in itertools.cycle(reversed(self.hosts)):
            options = {"password": PASSWORD, "socket_timeout": WITNESS_TIMEOUT, "retry": Retry(NoBackoff(), 0)}
            try:
                with Redis(host.address, REDIS, **options) as client:
                    while host is not self.avoided:
                        self.exchange(host, client)
            except RedisError:
                time.sleep(RETRY_BACKOFF)

    def exchange(self, host: Host, client: Redis) -> None:
        """A Redis replica rejects the first command."""
        for job in client.rpop(PRODUCED, 1000) or ():
            label, sent = job.decode().split("\t")
            self.taken[label].append((float(sent), time.monotonic()))
        self.feed(host, client)
        if self.wants_pause:
            self.is_paused = True
            self.resumed.wait()
        else:
            time.sleep(FEED_INTERVAL)

    def feed(self, host: Host, client: Redis) -> None:
        self.item += 1
        client.set(CACHED, self.item)
        client.publish(CHANNEL, self.item)
        draft = self.latest_item.with_suffix(".new")
        draft.write_text(f"{host.address} {self.item}")
        draft.replace(self.latest_item)
        for row in WORKERS:
            if row.library == "rq":
                queue = Queue("-".join(row), connection=client)
                queue.enqueue("python_clients.report_item", str(row), self.item, result_ttl=0)

    def pause(self) -> None:
        """Returns once an item has been sent to all consumers. A trial pauses only once."""
        self.wants_pause = True
        until("the witness to pause", lambda: self.is_paused)

    def resume(self, avoided: Host | None) -> None:
        self.avoided, self.wants_pause = avoided, False
        self.resumed.set()

    def busy_consumers(self) -> Iterator[str]:
        """Empty once all caches hold the latest item, and all workers are blocked."""
        results = self.applications.results()
        for row in CONSUMERS:
            if all(result.item != str(self.item) for result in results[row]):
                yield f"{row} has not received item {self.item}"
        if (blocked := sum(int(host.info("clients")["blocked_clients"]) for host in self.hosts)) < len(WORKERS):
            yield f"{blocked} of {len(WORKERS)} workers are blocked"

    def progress(self, since: float) -> dict[Row, list[float]]:
        """The times at which each application has made progress. Earlier jobs and items do not count."""
        progress = {}
        for row, results in self.applications.results().items():
            successes = [result for result in results if not result.error]
            if row.role == "producer":
                times = [taken for sent, taken in self.taken[str(row)] if sent > since]
            elif row in CONSUMERS:
                first_seen = {result.item: result.time for result in reversed(successes)}
                times = sorted(first_seen.values())
            else:
                times = [result.time for result in successes]
            progress[row] = [time for time in times if time > since]
        return progress
