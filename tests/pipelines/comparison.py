"""Runs a pipeline on Redis and on Quorate, from the same state, and compares their output and their final data."""

import difflib
import zlib

from accepted import Output
from generator import DATABASES, OWNER, WORDS, Ending, Pipeline, Step
from harness import Client, Redis, until
from harness.production import ProductionCluster
from harness.users import PASSWORD, USER, recommended_users
from wire import Connection, Frame

RULES = ["reset", f">{PASSWORD}", *recommended_users()[USER], "&__key*"]
DUMP = """
local reads = {string = {'GET'}, list = {'LRANGE', 0, -1}, hash = {'HGETALL'}, zset = {'ZRANGE', 0, -1, 'WITHSCORES'}}
local rows = {}
for _, database in ipairs(ARGV) do
    redis.call('SELECT', database)
    for _, key in ipairs(redis.call('KEYS', '*')) do
        local read = reads[redis.call('TYPE', key).ok]
        local expiry = redis.call('TTL', key) < 0 and 'persistent' or 'volatile'
        table.insert(rows, {'final data', database, key, expiry, redis.call(read[1], key, unpack(read, 2))})
    end
end
return rows
"""


class Comparison:
    def __init__(self, cluster: ProductionCluster, redis: Redis):
        self.redis, self.redis_admin = redis, Client(redis.port)
        # After RESET, a connection must log in again, as in the production profile.
        self.redis_admin("CONFIG", "SET", "requirepass", cluster.deployment.password)
        self.leader, self.follower, _ = cluster.roles()

    def differences(self, pipeline: Pipeline) -> list[str]:
        """The lines of a unified diff."""
        (theirs, their_data), (ours, our_data) = self.on_redis(pipeline), self.on_quorate(pipeline)
        ours.align_with(theirs)
        expected, actual = list(map(show, theirs.frames() + their_data)), list(map(show, ours.frames() + our_data))
        return list(difflib.unified_diff(expected, actual, "Redis", "Quorate", lineterm=""))

    def on_redis(self, pipeline: Pipeline) -> tuple[Output, list[Frame]]:
        reset(self.redis_admin, pipeline)
        connection, unsent = Connection(self.redis.port), Step([], {})
        for command in (command for step in pipeline.all_steps() for command in step.commands):
            # RESET logs out, and Redis can disconnect such a client if it has more than 1 KiB of unsent replies.
            if command == ["RESET"]:
                connection.send(unsent.encoded())
                unsent.commands.clear()
                until("Redis to send its replies", lambda: self.has_redis_replied(connection))
            unsent.commands.append(command)
        # Redis discards its unsent replies at a half-close, and overlooks a protocol error behind a blocked command.
        # So the steps end with QUIT, and the real ending gets a connection of its own.
        body = connection.exchange([unsent], Ending.QUIT)
        ending = Connection(self.redis.port).exchange([], pipeline.ending)
        return Output(body[:-1] + ending), final_data(self.redis_admin)

    def has_redis_replied(self, connection: Connection) -> bool:
        connection.receive_available()
        host, port = connection.socket.getsockname()
        idle = {f"addr={host}:{port}", f"tot-net-in={connection.sent_bytes}", "qbuf=0", "argv-mem=0", "obl=0", "oll=0"}
        clients = self.redis_admin("CLIENT", "LIST").decode().splitlines()
        return any(idle <= set(client.split()) for client in clients)

    def on_quorate(self, pipeline: Pipeline) -> tuple[Output, list[Frame]]:
        node = self.leader if pipeline.is_on_leader else self.follower
        with node.client() as admin:
            reset(admin, pipeline)
            if pipeline.has_tls:
                connection = Connection(int(node.installation.settings["tls-port"]), node.installation)
            else:
                connection = Connection(node.port)
            return Output(connection.exchange(pipeline.all_steps(), pipeline.ending)), final_data(admin)


def colliding_key(cluster: ProductionCluster) -> str | None:
    """Returns a key of the pipelines that WATCH counts as changed by the deletion of another, while it is missing.

    docs/exact-rules.md describes this difference from Redis. It depends on the cluster's random hash seed.
    """
    keys = WORDS["{key}"]
    with cluster.nodes[0].client() as admin:
        for key in keys:
            others = [other for other in keys if other != key]
            changes = [*(("SET", other, 1) for other in others), ("DEL", *others)]
            if admin.pipeline([("WATCH", key), *changes, ("MULTI",), ("EXEC",)])[-1] is None:
                return key
    return None


def reset(admin: Client, pipeline: Pipeline) -> None:
    subscriptions = [("PUBSUB", kind) for kind in ("CHANNELS", "SHARDCHANNELS", "NUMPAT")]
    until("the previous pipeline's subscriptions to end", lambda: not any(admin.pipeline(subscriptions)))
    admin.pipeline(
        [
            ("FLUSHALL",),
            ("SCRIPT", "FLUSH"),
            ("ACL", "SETUSER", USER, *RULES),
            ("ACL", "SETUSER", OWNER, *RULES, "+acl|setuser"),
            ("CONFIG", "SET", "notify-keyspace-events", "KEA" if pipeline.has_notifications else ""),
        ]
    )


def final_data(admin: Client) -> list[Frame]:
    return sorted(admin("EVAL_RO", DUMP, 0, *DATABASES))


def show(frame: Frame) -> str:
    if isinstance(frame, list):
        return f"[{' '.join(map(show, frame))}]"
    if len(frame) > 200:
        return f"{show(frame[:12])}…({len(frame)} bytes, CRC {zlib.crc32(frame):08x})"
    return repr(frame)[2:-1]
