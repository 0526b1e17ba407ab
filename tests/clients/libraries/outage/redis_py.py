"""redis-py and valkey-py. They renew subscriptions, and fail a transaction whose connection was lost after WATCH.

redis_py.py MODULE ROLE KEY HOST:PORT
"""

import functools
import importlib
import itertools
import sys
import time

from roles import LOGIN, PAUSE, attempt, wait_for_start

name, role, key, address = sys.argv[1:]
library, retry, backoff = (importlib.import_module(name + part) for part in ("", ".retry", ".backoff"))
Client, Error = (library.Redis, library.RedisError) if name == "redis" else (library.Valkey, library.ValkeyError)
CONNECTION_ERRORS = (library.ConnectionError, library.TimeoutError)


def connect() -> Client:
    host, port = address.split(":")
    return Client(
        host=host,
        port=int(port),
        **LOGIN,
        decode_responses=True,
        socket_timeout=5,
        retry=retry.Retry(backoff.ExponentialBackoff(cap=1, base=0.05), 10),
        retry_on_error=list(CONNECTION_ERRORS),
    )


def subscriber(client: Client) -> None:
    pubsub = client.pubsub(ignore_subscribe_messages=True)

    def receive() -> None:
        if message := pubsub.get_message(timeout=1):
            print("received", message["data"], flush=True)

    while not attempt(lambda: pubsub.subscribe(key), CONNECTION_ERRORS):
        pass
    while True:
        attempt(receive, CONNECTION_ERRORS)


def transactions(client: Client) -> None:
    def pair(number: int) -> None:
        client.pipeline().sadd(f"{key}:first", number).sadd(f"{key}:second", number).execute()
        print("committed", number, flush=True)

    def conflict(number: int) -> None:
        with client.pipeline() as pipeline:
            pipeline.watch(f"{key}:watched")
            time.sleep(PAUSE)
            pipeline.incr(f"{key}:watched")
            pipeline.multi()
            try:
                pipeline.sadd(f"{key}:unguarded", number).execute()
            except library.WatchError:
                print("aborted", number, flush=True)

    for number in itertools.count(1):
        for step in (pair, conflict):
            attempt(functools.partial(step, number), (Error,))


wait_for_start()
{"subscriber": subscriber, "transactions": transactions}[role](connect())
