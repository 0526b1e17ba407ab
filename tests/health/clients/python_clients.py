"""The clients with redis-py and RQ. The arguments are their labels. See ../applications.py."""

import contextlib
import json
import os
import sys
import threading
import time
import types
from collections.abc import Callable
from typing import Any

from redis import Redis, RedisError, Sentinel
from redis.backoff import ExponentialBackoff, NoBackoff
from redis.cache import CacheConfig
from redis.retry import Retry

SITE = types.SimpleNamespace(**json.loads(os.environ["SITE"]))
NO_RETRY = Retry(NoBackoff(), 0)
# As in Datadog's check.
MONITOR_TIMEOUT = 5


class IncompleteInfo(Exception):
    """INFO lacks a field that a monitor needs."""


def stamp(label: str) -> str:
    return f"{label}\t{time.monotonic()}"


def report(label: str, result: str) -> None:
    os.write(1, f"{stamp(label)}\t{result}\n".encode())


def report_item(label: str, item: object) -> None:
    """This is also RQ's job."""
    report(label, "ok" if item is None else f"ok {item}")


def repeat(label: str, request: Callable[[], object]) -> None:
    while True:
        try:
            report_item(label, request())
        except (RedisError, IncompleteInfo) as error:
            report(label, f"{type(error).__name__}: {error}")
        time.sleep(SITE.interval - time.monotonic() % SITE.interval)


def connect(route: str, **overrides: Any) -> Redis:
    retry = Retry(ExponentialBackoff(cap=SITE.backoff_max, base=SITE.backoff_base), SITE.retries)
    options = {"password": SITE.password, "socket_timeout": SITE.timeout, "retry": retry} | overrides
    if route == "haproxy":
        return Redis("127.0.0.1", SITE.balancer_port, **options)
    if route == "node":
        return Redis(SITE.hosts[0], SITE.redis_port, **options)
    sentinels = [(host, SITE.sentinel_port) for host in SITE.hosts]
    sentinel_options = {"socket_timeout": SITE.sentinel_timeout, "retry": NO_RETRY}
    return Sentinel(sentinels, sentinel_kwargs=sentinel_options).master_for(SITE.name, **options)


def produce(label: str, route: str) -> None:
    def request() -> None:
        client.lpush(SITE.produced, stamp(label))

    client = connect(route)
    repeat(label, request)


def produce_with_new_clients(label: str, route: str) -> None:
    def request() -> None:
        with connect(route) as client, contextlib.ExitStack() as sentinels:
            for sentinel in client.connection_pool.sentinel_manager.sentinels:
                sentinels.enter_context(sentinel)
            client.lpush(SITE.produced, stamp(label))

    repeat(label, request)


def work(label: str, route: str) -> None:
    """Returns when RQ quits, as it does after an error that it does not know."""
    # The other clients start sooner without this import.
    from rq import SimpleWorker

    client = connect(route, socket_timeout=None)
    SimpleWorker([label.replace(" ", "-")], connection=client).work(logging_level="WARNING")


def subscribe(label: str, route: str) -> None:
    """The library renews the subscription after a lost connection. After an error, the application does."""
    client = connect(route)
    while True:
        try:
            with client.pubsub(ignore_subscribe_messages=True) as subscription:
                subscription.subscribe(SITE.channel)
                while True:
                    if message := subscription.get_message(timeout=1):
                        report_item(label, int(message["data"]))
        except RedisError as error:
            report(label, f"{type(error).__name__}: {error}")
            time.sleep(SITE.interval)


def read_through_cache(label: str, route: str) -> None:
    client = connect(route, protocol=3, cache_config=CacheConfig())
    repeat(label, lambda: int(client.get(SITE.cached) or 0))


def monitor(label: str, route: str) -> None:
    def check() -> str | None:
        client.ping()
        info = client.info()
        client.role()
        client.config_get("maxclients")
        if info.get("master_link_status") != "down":
            return None
        if "master_link_down_since_seconds" not in info:
            raise IncompleteInfo("master_link_down_since_seconds is missing")
        return SITE.link_down

    client = connect(route, socket_timeout=MONITOR_TIMEOUT, retry=NO_RETRY)
    repeat(label, check)


CLIENTS = {
    "producer redis-py": produce,
    "producer redis-py-new": produce_with_new_clients,
    "worker rq": work,
    "subscriber redis-py": subscribe,
    "cache redis-py": read_through_cache,
    "monitor redis-py": monitor,
}


def run(label: str) -> None:
    kind, _, route = label.rpartition(" ")
    CLIENTS[kind](label, route)


if __name__ == "__main__":
    # RQ needs the main thread.
    for other in sys.argv[2:]:
        threading.Thread(target=run, args=(other,), daemon=True).start()
    run(sys.argv[1])
