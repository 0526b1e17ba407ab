"""Valkey GLIDE. It renews subscriptions, and reconnects without an error, even after WATCH.

glide_client.py ROLE KEY HOST:PORT
"""

import asyncio
import itertools
import re
import sys

from glide import (
    BackoffStrategy,
    Batch,
    GlideClient,
    GlideClientConfiguration,
    GlideError,
    NodeAddress,
    ServerCredentials,
)
from roles import LOGIN, PAUSE, report, wait_for_start

role, key, address = sys.argv[1:]


async def connect(subscriptions: GlideClientConfiguration.PubSubSubscriptions | None = None) -> GlideClient:
    host, port = address.split(":")
    configuration = GlideClientConfiguration(
        [NodeAddress(host, int(port))],
        credentials=ServerCredentials(**LOGIN),
        request_timeout=5000,
        reconnect_strategy=BackoffStrategy(num_of_retries=5, factor=50, exponent_base=2),
        pubsub_subscriptions=subscriptions,
    )
    while True:
        try:
            return await GlideClient.create(configuration)
        except GlideError as error:
            report(error)
            await asyncio.sleep(PAUSE)


async def subscriber() -> None:
    channels = {GlideClientConfiguration.PubSubChannelModes.Exact: {key}}
    client = await connect(GlideClientConfiguration.PubSubSubscriptions(channels, None, None))
    while True:
        message = await client.get_pubsub_message()
        print("received", message.message.decode(), flush=True)


def source_address(client_info: bytes) -> bytes:
    return re.findall(rb" addr=(\S+)", client_info)[0]


async def transactions() -> None:
    client = await connect()

    async def pair(number: int) -> None:
        batch = Batch(is_atomic=True).sadd(f"{key}:first", [str(number)]).sadd(f"{key}:second", [str(number)])
        if await client.exec(batch, raise_on_error=True):
            print("committed", number, flush=True)

    async def conflict(number: int) -> None:
        # A new connection has no watches, with any server. So this transaction writes nothing, and instead
        # reports the connection that it ran on.
        watching = source_address(await client.custom_command(["CLIENT", "INFO"]))
        await client.watch([f"{key}:watched"])
        await asyncio.sleep(PAUSE)
        await client.incr(f"{key}:watched")
        replies = await client.exec(Batch(is_atomic=True).custom_command(["CLIENT", "INFO"]), raise_on_error=True)
        if replies is None:
            print("aborted", number, flush=True)
        elif source_address(replies[0]) == watching:
            sys.exit(f"transaction {number} ran although its watched key had changed")
        else:
            print(f"transaction {number} ran unguarded, on a new connection", file=sys.stderr, flush=True)

    for number in itertools.count(1):
        for step in (pair, conflict):
            try:
                await step(number)
            except GlideError as error:
                report(error)
                await asyncio.sleep(PAUSE)


wait_for_start()
asyncio.run({"subscriber": subscriber, "transactions": transactions}[role]())
