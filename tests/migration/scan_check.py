"""Redis servers that feed no replica move into a cluster, while they are written: each is copied with SCAN and cut over,
by a user who may do as much as one of a managed server. Every key is compared by the commands that show whole values.
Then one is followed that runs commands which the cluster does not know."""

import importlib.util
import json
import os
import random
import subprocess
import sys
import time

from harness import Redis, Servers, until

HERE = os.path.dirname(os.path.abspath(__file__))
SPEC = importlib.util.spec_from_file_location("migration_check", os.path.join(HERE, "check.py"))
migration = importlib.util.module_from_spec(SPEC)
SPEC.loader.exec_module(migration)
# The helpers in check.py need its own client.
Client, Load = migration.Client, migration.Load
TIMEOUT = 60

# What managed servers refuse.
REFUSED = ["psync", "sync", "config", "debug", "client", "replicaof", "slaveof", "shutdown", "acl", "bgsave", "save"]
# How the users of the trials may speak to the source: name, commands that they may not call besides.
USERS = {"managed": [], "undumped": ["dump", "memory", "function"], "blind": ["dump", "info", "pexpiretime"]}


class Source(Redis):
    """A real server with the users of a managed one."""

    def __init__(self, servers, program, port, *flags):
        super().__init__(servers, port, *flags, binary=program)
        self.client = Client(port)
        info = self.client("INFO", "server").decode()
        self.major = int(info.split("redis_version:")[1].split(".")[0])
        for name, refused in USERS.items():
            self.client("ACL", "SETUSER", name, "on", f">{name}", "~*", "&*", "+@all")
            for command in REFUSED + refused:
                try:
                    self.client("ACL", "SETUSER", name, f"-{command}")
                except RuntimeError as error:
                    # An older one does not have all of them.
                    assert "Unknown command" in str(error), error

    def address(self, user):
        return f"redis://{user}:{user}@127.0.0.1:{self.port}"


def fill(client, chance):
    try:
        migration.fill(client, chance, 10)
    except RuntimeError as error:
        # Libraries of functions are of 7.0.
        assert "FUNCTION" in str(error), error
    client("XGROUP", "CREATE", "empty:stream", "group", "$", "MKSTREAM")


def shown(client, names):
    """Whole values; expiries to the second, as an older source says how long a key has to live."""
    kinds = client.ask([("TYPE", key) for key in names])
    bodies = client.ask([migration.SHOW[kind](key) for kind, key in zip(kinds, names, strict=True)])
    now, left = time.time(), client.ask([("TTL", key) for key in names])
    expires = [seconds if seconds < 0 else now + seconds for seconds in left]
    for i, kind in enumerate(kinds):
        if kind == b"set":
            bodies[i] = sorted(bodies[i])
        elif kind == b"hash":
            bodies[i] = migration.fields(bodies[i])
        elif kind == b"zset":
            bodies[i] = [(m, float(s)) for m, s in zip(bodies[i][::2], bodies[i][1::2], strict=True)]
        elif kind == b"stream":
            bodies[i] = (bodies[i], groups(client, names[i]))
    return kinds, bodies, expires


def groups(client, key):
    """Groups of a stream with their consumers and open messages, without times."""
    found = []
    for group in client("XINFO", "GROUPS", key):
        about = dict(zip(group[::2], group[1::2], strict=True))
        name = about[b"name"]
        consumers = sorted(consumer[1] for consumer in client("XINFO", "CONSUMERS", key, name))
        pending = client("XPENDING", key, name, "-", "+", 10_000)
        there = [message for message in pending if client("XRANGE", key, message[0], message[0])]
        found.append((name, about[b"last-delivered-id"], consumers, [(m[0], m[1], m[3]) for m in there]))
    return sorted(found)


def compare(source, target):
    count = 0
    for db in range(16):
        source("SELECT", db), target("SELECT", db)
        names = migration.keys(source)
        assert names == migration.keys(target), (db, sorted({*names} ^ {*migration.keys(target)})[:10])
        one, other = shown(source, names), shown(target, names)
        for key, *sides in zip(names, *one, *other, strict=True):
            assert sides[:2] == sides[3:5], (db, key, str(sides[:2])[:500], str(sides[3:5])[:500])
            assert abs(sides[2] - sides[5]) <= 3, (db, key, sides[2], sides[5])
        count += len(names)
    source("SELECT", 0), target("SELECT", 0)
    return count


def start(quorate, source, to, *flags):
    command = [quorate, "import", "--json", "--from", source, "--to", f"127.0.0.1:{to}", "--by-scan", *flags]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)


def end(process, code=0, told=None):
    said = process.communicate(told, timeout=400)[0].strip().splitlines()
    assert process.returncode == code, (process.returncode, said[-5:])
    return json.loads(said[-1])


def empty(*clients):
    for client in clients:
        client("FLUSHALL")
        try:
            client("FUNCTION", "FLUSH")
        except RuntimeError:
            pass


def settle(client):
    """Waits for keys that expire soon, which one side may show a moment longer."""
    until("short TTLs to expire", lambda: migration.settled(client), TIMEOUT)
    client("SELECT", 0)


def moves(quorate, name, source, port, user, events):
    """One source by one user, written until it is cut over."""
    client, target = source.client, Client(port)
    empty(client, target)
    fill(client, random.Random(7))
    client("CONFIG", "SET", "notify-keyspace-events", "AKE" if events else "")
    load = Load if source.major >= 7 else OldLoad
    loads = [load(source.port, seed, 0.002) for seed in (2, 3)]
    process = start(quorate, source.address(user), port)
    next(line for line in process.stdout if "are copied" in line)
    # Of this no event tells.
    client("SELECT", 3), client("FLUSHDB"), client("SELECT", 0)
    before = sum(load.count for load in loads)
    until("writes", lambda: sum(load.count for load in loads) > before + 300, TIMEOUT)
    process.stdin.write("now\n"), process.stdin.flush()
    next(line for line in process.stdout if "stop its clients" in line)
    for load in loads:
        load.stop()
    done = end(process)
    assert done["compared"]["different"] == 0 and done["events"] == events and not done["paused"], done
    assert any("keep its clients stopped" in unseen for unseen in done["unseen"]), done
    assert done["changed"] > 0, done
    settle(client)
    count = compare(client, target)
    assert target("EXISTS", "quorate:import:scan") == 0
    if user == "managed" and source.major >= 7:
        assert client("FUNCTION", "LIST") == target("FUNCTION", "LIST")
    how = "events" if events else "comparing"
    written = sum(load.count for load in loads)
    print(f"scan: {name} as {user}, by {how}, under {written} writes: {count} keys the same", flush=True)


class OldLoad(Load):
    """Writes that a Redis of 6.2 takes: it has no functions."""

    def write(self, client):
        try:
            super().write(client)
        except RuntimeError as error:
            if "FCALL" not in str(error):
                raise


def careful(quorate, source, port):
    """Keys that were there, a source that breaks its connections, one that may be held, and what is refused."""
    client, target = source.client, Client(port)
    empty(client, target)
    for i in range(2000):
        client("SET", f"key:{i}", i)
    # More than is asked for at once.
    for i in range(100):
        client("RPUSH", "large", random.Random(i).randbytes(60_000))
    target("SET", "mine", 1), target("SET", "key:1", "old")
    refused = end(start(quorate, source.address("managed"), port), 3)
    assert "target is not empty" in refused["text"], refused
    psync = [quorate, "import", "--json", "--from", source.address("managed"), "--to", f"127.0.0.1:{port}"]
    said = subprocess.run(
        [*psync, "--on-conflict", "replace", "--no-verify"], capture_output=True, text=True, check=False
    )
    assert said.returncode == 3 and "--by-scan" in said.stdout, said

    process = start(quorate, source.address("managed"), port, "--on-conflict", "replace")
    next(line for line in process.stdout if "are copied" in line)
    client("CLIENT", "KILL", "USER", "managed", "SKIPME", "yes")
    client("DEL", "key:2"), client("SET", "key:3", "new")
    done = end(process, told="now\n")
    assert done["compared"]["different"] == 0, done
    assert target("GET", "mine") == b"1" and target("GET", "key:1") == b"1" and target("GET", "key:3") == b"new"
    assert target("DBSIZE") == 2001, target("DBSIZE")
    assert target("LRANGE", "large", 0, -1) == client("LRANGE", "large", 0, -1)
    print("scan: keys that were there stay, and broken connections are made again")

    empty(target)
    done = end(start(quorate, f"127.0.0.1:{source.port}", port, "--cut-over-when-changes-below", "1"))
    assert done["paused"] and done["fenced"] and not done["unseen"], done
    try:
        client("SET", "late", 1)
        raise AssertionError("the source takes writes")
    except RuntimeError as error:
        assert "NOREPLICAS" in str(error), error
    client("CONFIG", "SET", "min-replicas-to-write", 0)
    print(f"scan: a source that allows it is held, and refuses writes in the end; it took {done['pause_millis']} ms")


def unknown(quorate, source, target_port):
    """A live import of a source whose stream has commands that are not known here."""
    client, target = source.client, Client(target_port)
    empty(client, target)
    client("SET", "count", 5)
    command = [quorate, "import", "--json", "--from", f"127.0.0.1:{source.port}", "--to", f"127.0.0.1:{target_port}"]

    def begin(text):
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        next(line for line in process.stdout if text in line)
        return process

    process = begin("is loaded")
    # All of these in any other order, or twice, make something else.
    client("INCR", "count"), client("NEW.APPEND", "count", 0), client("INCR", "count"), client("SET", "last", 1)
    next(line for line in process.stdout if "unsupported command new.append" in line.lower())
    until("the stream", lambda: target("GET", "last") == b"1", TIMEOUT)
    process.kill(), process.wait()
    client("INCR", "count"), client("RENAME", "count", "counted"), client("INCR", "counted")
    process = begin("partial resync accepted")
    if client("COMMAND", "INFO", "VADD")[0]:
        client("VADD", "vector", "VALUES", 2, 1, 1, "a")
        next(line for line in process.stdout if "vectorset, which cannot be imported" in line)
        client("DEL", "vector")
    done = end(process, told="now\n")
    assert done["compared"]["different"] == 0, done
    assert target("GET", "counted") == b"63" and compare(client, target) == 2
    print("scan: commands that are not known here do not end a live import, and what they did arrives")


def main():
    quorate, port, source_port, folder, *programs = sys.argv[1:]
    port, source_port = int(port), int(source_port)
    for i, program in enumerate(programs):
        name, path = program.split("=")
        with Servers(os.path.join(folder, name)) as servers:
            source = Source(servers, path, source_port + i)
            moves(quorate, name, source, port, "managed", False)
            moves(quorate, name, source, port, "managed", True)
            moves(quorate, name, source, port, "undumped", False)
            moves(quorate, name, source, port, "blind", True)
            if source.major >= 7:
                careful(quorate, source, port)
                # The stream has the name that clients use.
                flags = ["--rename-command", "APPEND", "new.append"]
                unknown(quorate, Source(servers, path, source_port + len(programs), *flags), port)
    print("scan: passed")


if __name__ == "__main__":
    main()
