"""Valkey GLIDE.

glide_client.py WAY KEY HOST:PORT…
"""

import asyncio
import sys

from glide import (
    BackoffStrategy,
    GlideClient,
    GlideClientConfiguration,
    GlideClusterClient,
    GlideClusterClientConfiguration,
    GlideError,
    NodeAddress,
    ReadFrom,
    ServerCredentials,
)
from rounds import LOGIN, PAUSE, addresses

way, key, *nodes = sys.argv[1:]
Client, Configuration = (
    (GlideClusterClient, GlideClusterClientConfiguration)
    if way == "cluster"
    else (GlideClient, GlideClientConfiguration)
)


async def again(what, call):
    while True:
        try:
            return await call()
        except GlideError as error:
            print(f"{what}: {type(error).__name__}: {error}", file=sys.stderr, flush=True)
            await asyncio.sleep(0.05)


async def main():
    configuration = Configuration(
        [NodeAddress(host, port) for host, port in addresses(nodes)],
        credentials=ServerCredentials(**LOGIN),
        request_timeout=5000,
        reconnect_strategy=BackoffStrategy(num_of_retries=5, factor=50, exponent_base=2),
        read_from=ReadFrom.PRIMARY if way == "one" else ReadFrom.PREFER_REPLICA,
    )
    client = await Client.create(configuration)
    number = 0
    while True:
        number += 1
        await again("a write", lambda number=number: client.sadd(key, [str(number)]))
        counted = await again("a read", lambda: client.scard(key))
        if counted != number:
            sys.exit(f"{number} were acknowledged, and {counted} are read")
        print(number, flush=True)
        await asyncio.sleep(PAUSE)


asyncio.run(main())
