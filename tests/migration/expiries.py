"""Imports random histories of expiries in every mode, and compares the target with the source. See `expiries`."""

import importlib.util
import json
import os
import random
import signal
import subprocess
import sys
import threading
import time

from harness import Client, ErrorReply, Redis, Servers, call, until

HERE = os.path.dirname(os.path.abspath(__file__))
SPEC = importlib.util.spec_from_file_location("migration_check", os.path.join(HERE, "check.py"))
migration = importlib.util.module_from_spec(SPEC)
SPEC.loader.exec_module(migration)

DATABASES = range(3)
SHORT_MAX = 400
TIMEOUT = 60
HOUR = 3_600_000
# In milliseconds. The last two end in the years 3200 and 4150 or so, in the range that deferred field expiries use.
LONG = [HOUR, HOUR, 24 * HOUR, 37 * 10**12, 67 * 10**12]
# Random commands often do not fit their key.
EXPECTED_ERRORS = ("WRONGTYPE", "no such key", "are the same")


class Source(Redis):
    """A real server with an AOF."""

    def __init__(self, servers, program, port):
        flags = ["--appendonly", "yes", "--repl-diskless-sync-delay", "0", "--repl-backlog-size", "64mb"]
        super().__init__(servers, port, *flags, binary=program)
        self.client = Client(port)
        self.has_fields, self.has_hsetex, self.has_absolute = (
            self.client("COMMAND", "INFO", name)[0] is not None for name in ("HPEXPIRE", "HSETEX", "PEXPIRETIME")
        )

    def rewrite_aof(self):
        self.client("BGREWRITEAOF")
        idle = (b"aof_rewrite_in_progress:0", b"aof_rewrite_scheduled:0")
        until("the rewrite", lambda: all(line in self.client("INFO", "persistence") for line in idle), TIMEOUT)

    def await_aof_write(self):
        """While an fsync is in progress, Redis replies at once, and delays the write to its AOF by up to 2 s."""
        until("the AOF write", lambda: b"aof_buffer_length:0" in self.client("INFO", "persistence"), TIMEOUT)


class History:
    """Random writes. The seed fixes the commands; which expiries they meet also depends on timing."""

    def __init__(self, source, seed):
        self.source, self.client, self.random = source, Client(source.port), random.Random(seed)

    def write(self, count):
        for _ in range(count):
            try:
                self.step()
            except ErrorReply as error:
                if not any(expected in str(error) for expected in EXPECTED_ERRORS):
                    raise
            # Spreads the history over several short TTLs.
            time.sleep(0.001)

    def ttl(self):
        return self.random.randint(20, SHORT_MAX) if self.random.random() < 0.6 else self.random.choice(LONG)

    def step(self):
        pick, client, ttl = self.random.choice, self.client, self.ttl()
        string, other, hash_, list_ = (f"{kind}:{self.random.randrange(6)}" for kind in "sshl")
        key, field = pick([string, hash_, list_]), f"f{self.random.randrange(4)}"
        at = int(time.time() * 1000) + ttl
        commands = [
            ("SET", string, 1, "PX", ttl),
            ("SET", string, 2, "PXAT", at, "NX"),
            ("SET", string, 3, "KEEPTTL"),
            ("PSETEX", string, ttl, 4),
            ("GETEX", string, "PX", ttl),
            ("INCR", string),
            ("HINCRBY", hash_, field, 1),
            ("HSET", hash_, field, 1),
            ("RPUSH", list_, ttl),
            ("PEXPIRE", key, ttl),
            ("PEXPIREAT", key, at),
            ("EXPIRE", key, 7200),
            ("PERSIST", key),
            ("RENAME", string, other),
            ("COPY", key, key, "DB", pick(DATABASES), "REPLACE"),
            ("MOVE", key, pick(DATABASES)),
            ("SELECT", pick(DATABASES)),
            ("EVAL", "redis.call('INCR', KEYS[1]) redis.call('PEXPIRE', KEYS[1], ARGV[1])", 1, string, ttl),
        ]
        if self.source.has_absolute:
            commands.append(("PEXPIRE", key, ttl, pick(["NX", "XX", "GT", "LT"])))
        if self.source.has_fields:
            commands += [
                ("HPEXPIRE", hash_, ttl, "FIELDS", 1, field),
                ("HPEXPIRE", hash_, ttl, pick(["NX", "XX", "GT", "LT"]), "FIELDS", 2, field, "f4"),
                ("HSET", hash_, "f4", 1),
                ("HPERSIST", hash_, "FIELDS", 1, field),
            ]
        if self.source.has_hsetex:
            commands += [
                ("HSETEX", hash_, "PX", ttl, "FIELDS", 1, field, 5),
                ("HGETEX", hash_, "PX", ttl, "FIELDS", 1, field),
            ]
        rare, command, databases = self.random.randrange(500), pick(commands), self.random.sample(DATABASES, 2)
        if rare == 0:
            client("FLUSHDB")
        elif rare == 1:
            client("SWAPDB", *databases)
        elif rare < 20:
            if payload := client("DUMP", key):
                # Before 7.0, a relative TTL of RESTORE stays relative in the AOF, so even Redis loads another expiry.
                expiry = (ttl, payload) if self.source.has_absolute else (at, payload, "ABSTTL")
                client("RESTORE", key, *expiry, "REPLACE")
        elif rare < 60:
            self.sliding(f"sliding:{rare}:{ttl}")
        else:
            client(*command)

    def sliding(self, name):
        """Keys that nothing overwrites later, so that every history can show a key that expired too early."""
        commands = [("SET", name, 1, "PX", 150), ("INCR", name), ("PEXPIRE", name, HOUR)]
        commands += [("SET", f"{name}:rate", 1, "PX", 150), ("INCR", f"{name}:rate")]
        if self.source.has_fields:
            commands += [("HSET", f"{name}:h", "a", 1, "b", 2), ("HPEXPIRE", f"{name}:h", 150, "FIELDS", 2, "a", "b")]
            commands += [("HPEXPIRE", f"{name}:h", HOUR, "FIELDS", 1, "a")]
        self.client.pipeline(commands)


class Importer:
    """`quorate import`, stopped and continued at random for longer than a short TTL."""

    def __init__(self, quorate, port, seed, *args):
        command = [quorate, "import", "--json", "--to", f"127.0.0.1:{port}", *args]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.done = threading.Event()
        self.pauser = threading.Thread(target=self.pause, args=[random.Random(seed)], daemon=True)
        self.pauser.start()

    def pause(self, chance):
        while not self.done.wait(chance.uniform(0, 0.4)):
            self.process.send_signal(signal.SIGSTOP)
            self.done.wait(chance.uniform(0, 1.5 * SHORT_MAX / 1000))
            self.process.send_signal(signal.SIGCONT)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.done.set()
        self.pauser.join()
        self.process.kill()
        self.process.wait()

    def wait_for(self, text):
        lines = []
        for line in self.process.stdout:
            if text in line:
                return
            lines.append(line)
        raise AssertionError(f"the import ended without {text!r}: {lines[-3:]}")

    def finish(self):
        lines = self.process.communicate("\n", timeout=300)[0].splitlines()
        assert self.process.returncode == 0, lines[-3:]
        return json.loads(lines[-1])


def content(client, source):
    """Maps (database, key) to the value, and (database, key[, field]) to the expiry."""
    values, expiries = {}, {}
    for db in DATABASES:
        client("SELECT", db)
        keys = migration.keys(client)
        for key, kind in zip(keys, client.pipeline([("TYPE", key) for key in keys]), strict=True):
            if kind == b"none":
                continue
            value = client(*migration.SHOW[kind](key))
            values[db, key] = dict(zip(value[::2], value[1::2], strict=True)) if kind == b"hash" else value
            if source.has_absolute:
                expiries[db, key] = client("PEXPIRETIME", key)
            else:
                (seconds, micros), ttl = client.pipeline([("TIME",), ("PTTL", key)])
                expiries[db, key] = ttl if ttl < 0 else int(seconds) * 1000 + int(micros) // 1000 + ttl
            if kind == b"hash" and source.has_fields and value:
                times = client("HPEXPIRETIME", key, "FIELDS", len(value) // 2, *value[::2])
                expiries.update({(db, key, field): at for field, at in zip(value[::2], times, strict=True)})
    client("SELECT", 0)
    # A hash whose last field has expired may still be listed.
    gone = [name for name, value in values.items() if not value]
    for name in gone:
        del values[name], expiries[name]
    return values, expiries


def settled(client, source):
    """The content once every short TTL has passed."""
    found = []

    def is_settled():
        soon = time.time() * 1000 + HOUR / 2
        found[:] = content(client, source)
        return all(at == -1 or at > soon for at in found[1].values())

    until("short TTLs to expire", is_settled, TIMEOUT)
    return found


def compare(source, port, slack=0):
    (values, expiries), (imported, imported_expiries) = settled(source.client, source), settled(Client(port), source)
    different = {name: (values.get(name), imported.get(name)) for name in values | imported}
    different = {name: pair for name, pair in different.items() if pair[0] != pair[1]}
    assert not different, f"{len(different)} values differ (source, target): {list(different.items())[:5]}"
    # Before 7.0, only TTLs can be read.
    slack = slack if source.has_absolute else max(slack, 200)
    for name, at in expiries.items():
        assert abs(at - imported_expiries[name]) <= slack, (name, at, imported_expiries[name])
    assert len(values) > 10 and any(at > 0 for at in expiries.values()), "the history left too little to compare"


def by_file(start, source, history, seed, port):
    history.write(400)
    source.client("SAVE")
    with start(os.path.join(source.directory, "dump.rdb")) as importer:
        importer.finish()
    compare(source, port)


def by_aof(start, source, history, seed, port):
    source.client("CONFIG", "SET", "aof-use-rdb-preamble", "no" if seed % 3 == 0 else "yes")
    history.write(300)
    source.rewrite_aof()
    history.write(400)
    source.await_aof_write()
    path = os.path.join(source.directory, "appendonlydir" if source.has_absolute else "appendonly.aof")
    with start(path) as importer:
        assert importer.finish()["commands"] > 0
    compare(source, port)


def live(start, source, history, seed, port):
    # Without the verification, nothing but the replay can make the result right.
    args = ["--from", f"127.0.0.1:{source.port}", "--no-fence", *(["--no-verify"] if seed % 2 else [])]
    history.write(200)
    with start(*args) as importer:
        history.write(200)
        importer.wait_for("is loaded")
        until("the progress key", lambda: call(port, "EXISTS", "quorate:import:progress"), TIMEOUT)
        history.write(200)
    # The importer has been killed.
    history.write(200)
    with start(*args) as importer:
        importer.wait_for("partial resync accepted")
        history.write(300)
        importer.finish()
    compare(source, port)


def abandoned(start, source, history, seed, port):
    target = Client(port)
    history.write(300)
    with start("--from", f"127.0.0.1:{source.port}") as importer:
        importer.wait_for("is loaded")
        source.client("SET", "last", 1, "PXAT", 4_000_000_000_000)
        until("the last write", lambda: target("EXISTS", "last"), TIMEOUT)
    assert target("PEXPIRETIME", "last") > 4_000_000_000_000
    with start("--restore-expiries") as importer:
        assert importer.finish()["expiries"] > 0
    compare(source, port)


def by_scan(start, source, history, seed, port):
    source.client("CONFIG", "SET", "notify-keyspace-events", "AKE" if seed % 4 < 2 else "")
    args = ["--from", f"127.0.0.1:{source.port}", "--by-scan", "--no-fence", *(["--no-verify"] if seed % 2 else [])]
    history.write(200)
    with start(*args) as importer:
        history.write(200)
        importer.wait_for("are copied")
        history.write(400)
        importer.finish()
    compare(source, port, slack=0 if source.has_absolute else 2200)


def trimmed_stream(start, source, history, seed, port):
    """`XTRIM MINID` can leave a stream node without a live entry, which `RESTORE` in the target rejects."""
    client, target = source.client, Client(port)
    client.pipeline([("XADD", "stream", f"{number}-0", "f", number) for number in range(1, 151)])
    client("XDEL", "stream", "100-0"), client("XTRIM", "stream", "MINID", "100-0"), client("SAVE")
    with start(os.path.join(source.directory, "dump.rdb")) as importer:
        importer.finish()
    assert target("XRANGE", "stream", "-", "+") == client("XRANGE", "stream", "-", "+")
    assert target("XLEN", "stream") == 50


def main():
    quorate, port, source_port, directory, first_seed, count, *programs = sys.argv[1:]
    port, seed = int(port), int(first_seed)
    modes = [by_file, by_aof, live, abandoned, by_scan, trimmed_stream]
    modes = [mode for mode in modes if mode.__name__ in os.environ.get("MODES", mode.__name__).split()]
    for text in programs:
        name, program = text.split("=")
        with Servers(os.path.join(directory, name)) as servers:
            source = Source(servers, program, int(source_port))
            for _ in range(int(count)):
                for mode in modes:
                    source.client("FLUSHALL"), call(port, "FLUSHALL")
                    print(f"expiries: SEED={seed} MODES={mode.__name__} tests/migration/expiries {name}", flush=True)

                    def start(*args, seed=seed):
                        return Importer(quorate, port, seed, *args)

                    mode(start, source, History(source, f"{seed} {mode.__name__}"), seed, port)
                seed += 1
    print("expiries: passed")


if __name__ == "__main__":
    main()
