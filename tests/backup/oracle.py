"""A workload, and an oracle for the state that it had produced at any time. Neither uses the archive or its replay.

Each transaction also appends its number to the stream `journal`. The ids of that stream are cluster time, so the live
cluster reports which transactions took effect, in which order, and when. A stock Redis then executes the same
transactions up to a time, and its contents are the expected state.
"""

import itertools
import random
import threading

import contents
from harness import Client, ErrorReply, Ports, Redis, Servers

REDIS_PORT = 14409
SCRIPT = "redis.call('HINCRBY', KEYS[1], ARGV[1], 3); return redis.call('APPEND', KEYS[2], redis.call('HLEN', KEYS[1]))"


def random_commands(rng, number):
    """Returns the commands of one transaction. Their results depend on the order of all earlier transactions."""

    def key(kind):
        return f"{kind}:{rng.randrange(40)}"

    member, expiry = rng.randrange(30), contents.LATER + rng.randrange(10**9)
    if rng.randrange(400) == 0:
        return [("SELECT", 1), ("FLUSHDB",), ("SELECT", 0)]
    choices = [
        [("SET", key("string"), rng.randbytes(rng.randrange(200)))],
        [("SET", key("string"), number, "PXAT", expiry)],
        [("APPEND", key("string"), number)],
        [("INCRBY", key("counter"), member)],
        [("HSET", key("hash"), member, number), ("HDEL", key("hash"), member)],
        [("RPUSH", key("list"), number), ("LMOVE", key("list"), key("list"), "LEFT", "RIGHT")],
        [("LPOP", key("list"))],
        [("SADD", key("set"), member), ("SDIFFSTORE", key("set"), key("set"), key("set"))],
        [("ZINCRBY", key("zset"), number % 7, member)],
        [("PEXPIREAT", key(rng.choice(["hash", "list", "zset"])), expiry)],
        [("DEL", key(rng.choice(["string", "hash", "list", "set", "zset"])))],
        [("COPY", source := key("hash"), source, "DB", 1, "REPLACE")],
        [("EVAL", SCRIPT, 2, key("hash"), key("string"), member)],
        # The comparison skips keys that expire soon. The digests that `quorate verify` checks include them.
        [("SADD", "random", number, member), ("SPOP", "random"), ("EXPIRE", "random", 3600)],
    ]
    return [command for commands in rng.choices(choices, k=2) for command in commands]


class Workload:
    """Clients that write through all nodes, and move to the next node when theirs fails."""

    def __init__(self, seed, clients=6, interval=0.03):
        self.sent, self.acknowledged, self.errors = {}, set(), []
        self.numbers, self.stopping, self.interval = itertools.count(), threading.Event(), interval
        self.threads = [threading.Thread(target=self.run, args=(seed, n), daemon=True) for n in range(clients)]
        for thread in self.threads:
            thread.start()

    def run(self, seed, own):
        rng = random.Random(f"{seed} {own}")
        for attempt in itertools.count(own):
            try:
                with Client(Ports.of(attempt % 3 + 1).resp) as client:
                    while not self.stopping.wait(self.interval):
                        self.write(client, rng)
            except OSError:
                pass
            except ErrorReply as error:
                self.errors.append(str(error))
            if self.stopping.is_set():
                return

    def write(self, client, rng):
        number = next(self.numbers)
        self.sent[number] = commands = random_commands(rng, number)
        client.pipeline([("MULTI",), ("XADD", "journal", "*", "n", number), *commands, ("EXEC",)])
        self.acknowledged.add(number)

    def stop(self):
        self.stopping.set()
        for thread in self.threads:
            thread.join()


def read_journal(client):
    """Returns the cluster time, stream id and number of each transaction that took effect, in log order."""
    entries = client("XRANGE", "journal", "-", "+")
    return [(int(entry_id.split(b"-")[0]), entry_id, int(fields[1])) for entry_id, fields in entries]


def read_state(client):
    return list(contents.keys(client))


def expected_states(sent, journal, times):
    """Returns the state at each of the times."""
    states, done = {}, 0
    with Servers() as servers, Client(Redis(servers, REDIS_PORT).port) as client:
        for time in sorted(times):
            due = list(itertools.takewhile(lambda entry, time=time: entry[0] <= time, journal[done:]))
            done += len(due)
            client.pipeline([step for _, at, n in due for step in [("XADD", "journal", at, "n", n), *sent[n]]])
            states[time] = read_state(client)
    return states
