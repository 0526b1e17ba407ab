"""Keys move from a cluster to servers of other makers and ages, and are there what they were."""

import random
import socket
import sys
import threading
import time

import check
from harness import Client, ErrorReply, Redis, Servers

PASSWORD = "a password"
NOBODY = 9  # A port that nobody listens at.


def answer(client, *args):
    """A reply, or the text of an error."""
    try:
        return client(*args)
    except ErrorReply as error:
        return str(error)


def pending(client, key):
    """What groups of a stream wait for; the times since are left out, and counters that only newer servers have."""
    names = [dict(check.pairs(group))[b"name"] for group in client("XINFO", "GROUPS", key)]
    found = [(name, client("XPENDING", key, name, "-", "+", 10000)) for name in names]
    return [(name, [entry[:2] + entry[3:] for entry in entries]) for name, entries in found]


def values(real, here, there, port, chance, db=0):
    """Values of every type, made where that is quick."""
    moved = 0
    for make, shows in check.WAYS:
        if make is check.stream:
            shows = [shows[0], pending]
        for number in range(3):
            key = f"{make.__name__}:{number}"
            make(real, key, chance)
            here("RESTORE", key, 0, real("DUMP", key))
            real("DEL", key)
            before = [show(here, key) for show in shows]
            here("PEXPIRE", key, 1_000_000)
            reply = here("MIGRATE", "127.0.0.1", port, key, db, 5000, "REPLACE")
            after = [show(there, key) for show in shows]
            assert (reply, here("EXISTS", key)) == (b"OK", 0), key
            assert after == before, f"{key}: {after!r:.500} is not {before!r:.500}"
            assert 900_000 < there("PTTL", key) <= 1_000_000, key
            moved += 1
    many = [b"many:%d" % number for number in range(3000)]
    here("MSET", *(part for key in many for part in (key, key)))
    assert here("MIGRATE", "127.0.0.1", port, "", db, 5000, "KEYS", *many) == b"OK"
    assert (here("EXISTS", *many), there("MGET", *many)) == (0, many)
    return moved + len(many)


def errors(here, real, there, port):
    """What does not work is said as the server says it that keys come from otherwise."""
    hanging = socket.create_server(("127.0.0.1", 0))
    hangs = hanging.getsockname()[1]
    count = 0
    for line in [
        f"{port} none 0 1000",
        f"{port} b 0 1000",
        f"{port} b 99 1000",
        f"{port} b 0 1000 AUTH wrong",
        f"{port} b 0 1000 AUTH2 nobody wrong",
        f"{port} b 0 1000 NOW",
        f"{port} b 0 1000 AUTH",
        f"{port} b 0 1000 KEYS a",
        f"{port} b x 1000",
        f"{port} b 0 x",
        f"{NOBODY} b 0 1000",
        "0 b 0 1000",
        "word b 0 1000",
        f"{hangs} b 0 100",
        f"{port} b 0 1000 COPY REPLACE",
        f"{port} a 0 0",
        f"{port} a 0 -1",
    ]:
        replies = []
        for client in (real, here):
            client("MSET", "a", 1, "b", 1)
            there("FLUSHALL")
            there("SET", "b", 2)
            reply = answer(client, "MIGRATE", "127.0.0.1", *line.split())
            replies.append((reply, client("EXISTS", "a"), client("EXISTS", "b"), there("MGET", "a", "b")))
        assert replies[0] == replies[1], f"MIGRATE {line}: {replies[1]!r} is not {replies[0]!r}"
        count += 1
    hanging.close()
    return count


def under_writes(here, there, nodes, port):
    """Keys that clients of all nodes count up while they move: what was acknowledged is here or there."""
    counted, unknown, stop = [0] * len(nodes), [0] * len(nodes), threading.Event()

    def write(place):
        client = Client(nodes[place])
        while not stop.is_set():
            try:
                client("INCR", b"counter:%d" % (counted[place] % 20))
                counted[place] += 1
            except ErrorReply:
                # There was no leader for long, and it was not done.
                continue
            except OSError:
                # On a busy machine an election may take so long that nobody can say whether it was done.
                unknown[place] += 1
                client = Client(nodes[place])

    writers = [threading.Thread(target=write, args=(place,)) for place in range(len(nodes))]
    for writer in writers:
        writer.start()
    moved, tried = 0, 0
    keys = [b"counter:%d" % number for number in range(20)]
    end = time.monotonic() + 120
    while moved < 10 and tried < 200 and time.monotonic() < end:
        for key in keys:
            reply = answer(here, "MIGRATE", "127.0.0.1", port, key, 0, 5000)
            # A key that nobody has written yet is no try: reads go on while writes wait for a disk.
            tried += reply != b"NOKEY"
            if reply == b"OK":
                moved += 1
                there("INCRBY", b"sum:" + key, there("GET", key))
            else:
                assert reply == b"NOKEY" or b"modified during every transfer attempt" in reply.encode(), reply
            # Of one that stays the target may have an earlier state.
            there("DEL", key)
    stop.set()
    for writer in writers:
        writer.join()
    left = sum(int(value or 0) for value in here("MGET", *keys))
    gone = sum(int(value or 0) for value in there("MGET", *(b"sum:" + key for key in keys)))
    all_counted = range(sum(counted), sum(counted) + sum(unknown) + 1)
    assert moved, f"no key has moved in {tried} tries"
    assert left + gone in all_counted, f"{left} here and {gone} there are not {all_counted}"
    here("DEL", *keys)
    return moved


def main():
    base_port, redis_port, folder, seed = int(sys.argv[1]), int(sys.argv[2]), sys.argv[3], int(sys.argv[4])
    nodes = [base_port, base_port + 1, base_port + 2]
    clients = [Client(port) for port in nodes]
    here = clients[0]
    for text in sys.argv[5:]:
        name, program = text.split("=", 1)
        with Servers(f"{folder}/{name}") as servers:
            real, there = (Client(Redis(servers, redis_port + n, binary=program).port) for n in (0, 1))
            port = redis_port + 1
            moved = values(real, here, there, port, random.Random(seed))
            same = errors(here, real, there, port)
            moved += under_writes(here, there, nodes, port)
            there("CONFIG", "SET", "requirepass", PASSWORD)
            # Who was let in before stays.
            there("CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes")
            here("SET", "guarded", 1)
            refused = answer(here, "MIGRATE", "127.0.0.1", port, "guarded", 0, 1000)
            assert "NOAUTH" in refused, refused
            assert here("MIGRATE", "127.0.0.1", port, "guarded", 0, 1000, "AUTH", PASSWORD) == b"OK"
            # Another node is a server like any other, and has other databases.
            clients[1]("SELECT", 1)
            moved += values(real, here, clients[1], nodes[2], random.Random(seed), db=1)
            clients[1]("FLUSHDB")
            print(f"{name}: {moved} keys moved, {same} replies the same", flush=True)


if __name__ == "__main__":
    main()
