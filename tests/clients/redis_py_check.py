"""A stock redis-py client, which greets with HELLO 3 by default in its newest versions."""
import os
import sys
import time
import redis
from redis.cache import CacheConfig

port, ports = int(sys.argv[1]), [int(p) for p in sys.argv[2:]]
login = {"username": os.environ["APP_USER"], "password": os.environ["APP_PASSWORD"]}
for protocol in (2, 3):
    here = redis.Redis(port=port, protocol=protocol, decode_responses=True, socket_timeout=20, **login)
    others = [redis.Redis(port=p, protocol=protocol, decode_responses=True, socket_timeout=20, **login) for p in ports]
    assert here.ping()
    for i in range(50):
        assert here.set(f"app:py:{i}", i)
        assert all(other.get(f"app:py:{i}") == str(i) for other in others), f"app:py:{i} is missing on a node"
    assert here.hset("app:py:hash", mapping={"a": "1", "b": "2"}) in (0, 2)
    assert here.hgetall("app:py:hash") == {"a": "1", "b": "2"}
    assert here.hincrbyfloat("app:py:hash", "a", 0.5) == 1.5
    assert here.hdel("app:py:hash", "a", "b") == 2
    assert here.set("app:py:nx", "1", nx=True, ex=100) and not here.set("app:py:nx", "2", nx=True)
    assert 0 < here.ttl("app:py:nx") <= 100
    assert here.delete("app:py:nx") == 1
    pipeline = here.pipeline(transaction=False)
    for i in range(100):
        pipeline.incr("app:py:counter")
    replies = pipeline.execute()
    assert replies[-1] - replies[0] == 99, replies
    assert set(here.scan_iter("app:py:*", count=7)) == {"app:py:counter"} | {f"app:py:{i}" for i in range(50)}
    here.delete("app:py:counter")
    info = here.info()
    assert info["redis_version"].startswith("7."), info["redis_version"]
    assert info["server_name"] == "redis" and "quorate_version" in info and info["redis_mode"] == "standalone"
    admin = redis.Redis(port=port, protocol=protocol, password=os.environ["ADMIN_PASSWORD"], decode_responses=True)
    assert admin.config_get("maxmemory")["maxmemory"] == str(info["maxmemory"])
    assert here.client_setname("check") and here.client_getname() == "check"
    try:
        here.execute_command("HGET", "app:py:1", "f")
        raise SystemExit("a wrong type passed")
    except redis.ResponseError as error:
        assert str(error).startswith("WRONGTYPE"), error
    # Messages: subscribed here, published on every node.
    listener = here.pubsub()
    listener.subscribe("app:py:news")
    listener.psubscribe("app:*")

    def heard(kind):
        while True:
            message = listener.get_message(timeout=20)
            assert message is not None, f"no {kind} came"
            if message["type"] == kind:
                return message

    assert heard("subscribe")["channel"] == "app:py:news" and heard("psubscribe")["data"] == 2
    for other in others:
        assert other.publish("app:py:news", "hello") == 2
        assert heard("message")["data"] == "hello"
        assert heard("pmessage")["pattern"] == "app:*"
        assert other.pubsub_numsub("app:py:news") == [("app:py:news", 1)], other.pubsub_numsub("app:py:news")
    listener.unsubscribe()
    assert heard("unsubscribe")["channel"] == "app:py:news"
    listener.close()

# redis-py enables client-side caching only for Redis 7.4 or later.
cached = redis.Redis(port=port, protocol=3, cache_config=CacheConfig(), decode_responses=True, socket_timeout=20, **login)
for other_port in ports:
    other = redis.Redis(port=other_port, socket_timeout=20, **login)
    other.set("app:cached", other_port)
    deadline = time.monotonic() + 60
    while cached.get("app:cached") != str(other_port):
        assert time.monotonic() < deadline, f"a write on port {other_port} did not invalidate the cache"
        time.sleep(0.01)
    assert cached.get_cache().size == 1
