"""redis-py, and valkey-py, which began as a copy of it.

redis_py.py MODULE WAY KEY HOST:PORT…
"""

import importlib
import sys

from rounds import LOGIN, addresses, rounds

name, way, key, *nodes = sys.argv[1:]
library, sentinel, retry, backoff = (
    importlib.import_module(name + part) for part in ("", ".sentinel", ".retry", ".backoff")
)
Client = library.Redis if name == "redis" else library.Valkey
options = {
    **LOGIN,
    "socket_timeout": 5,
    # Without it a command that meets a lost connection is an error for the program.
    "retry": retry.Retry(backoff.ExponentialBackoff(cap=1, base=0.05), 10),
    "retry_on_error": [library.ConnectionError, library.TimeoutError],
}
nodes = addresses(nodes)

if way == "one":
    ((host, port),) = nodes
    writer = reader = Client(host=host, port=port, **options)
elif way == "cluster":
    # One seed address: the client has to discover the others.
    seed = {"host": nodes[0][0], "port": nodes[0][1], "socket_timeout": 5, "retry": options["retry"], **LOGIN}
    writer = library.RedisCluster(**seed)
    reader = library.RedisCluster(**seed, load_balancing_strategy=library.cluster.LoadBalancingStrategy.RANDOM_REPLICA)
elif way == "several":
    from redis.multidb.client import MultiDBClient
    from redis.multidb.config import DatabaseConfig, InitialHealthCheck, MultiDbConfig

    databases = [
        DatabaseConfig(client_kwargs={"host": host, "port": port, "socket_timeout": 5, **LOGIN}, weight=weight)
        for weight, (host, port) in zip((1.0, 0.9, 0.8), nodes, strict=True)
    ]
    writer = reader = MultiDBClient(
        MultiDbConfig(databases, initial_health_check_policy=InitialHealthCheck.ONE_AVAILABLE)
    )
else:
    sentinels = sentinel.Sentinel(nodes, socket_timeout=5)
    writer, reader = sentinels.master_for("mymaster", **options), sentinels.slave_for("mymaster", **options)

rounds(
    lambda number: writer.sadd(key, number),
    lambda: reader.scard(key),
    (library.RedisError, library.exceptions.RedisClusterException, OSError)
    if name == "redis"
    else (library.ValkeyError, OSError),
)
