"""Servers of every age move into a cluster, in every way, while programs write. Nothing acknowledged may be missing."""

import json
import os
import pathlib
import random
import signal
import subprocess
import sys
import threading
import time

import check as values
from dev import DevCluster
from harness import TIMEOUT, UNAVAILABLE, Client, ErrorReply, Process, Redis, Servers, call, until

MAKERS = [values.string, values.list, values.set, values.hash, values.sorted_set, values.stream]
SENTINELS = 3
# Shorter than anybody sets it, and shorter than writes stand still here.
DOWN_AFTER_MILLIS = 1000
STANDSTILL_SECONDS = 4


class Site:
    """A master with a replica, and Sentinels if they are wanted."""

    def __init__(self, servers, program, port, sentinels):
        self.port, self.directory = port, Redis(servers, port, binary=program, timeout=TIMEOUT).directory
        Redis(servers, port + 1, "--replicaof", "127.0.0.1", port, binary=program, timeout=TIMEOUT)
        self.sentinels = [port + 2 + number for number in range(sentinels)]
        for own in self.sentinels:
            settings = servers.directory / f"sentinel-{own}.conf"
            settings.write_text(
                f"port {own}\nbind 127.0.0.1\ndir {servers.directory}\nsentinel monitor site 127.0.0.1 {port} 2\n"
                f"sentinel down-after-milliseconds site {DOWN_AFTER_MILLIS}\n"
            )
            Process(servers, settings.stem, program, settings, "--sentinel")
        for own in self.sentinels:
            until(f"sentinel-{own} to start", lambda own=own: call(own, "PING") == b"PONG", retry=UNAVAILABLE)
        for own in self.sentinels:
            until("the Sentinels to discover each other", lambda own=own: self.seen(own) == (port, 1, SENTINELS - 1))

    def seen(self, sentinel):
        """What a Sentinel says: the master's port, and how many replicas and other Sentinels it knows."""
        said = call(sentinel, "SENTINEL", "MASTER", "site")
        said = dict(zip(said[::2], said[1::2], strict=True))
        return int(said[b"port"]), int(said[b"num-slaves"]), int(said[b"num-other-sentinels"])


class Writer:
    """Counts up a key on one connection, until it is refused. An answer is a promise."""

    def __init__(self, port, name):
        self.port, self.name, self.acknowledged, self.refusal, self.is_over = port, name, 0, None, False
        threading.Thread(target=self.work, daemon=True).start()

    def work(self):
        client = Client(self.port, timeout=300)
        while not self.is_over:
            try:
                self.acknowledged = client("INCR", self.name)
            except UNAVAILABLE as error:
                self.refusal = str(error) or type(error).__name__
                return
            time.sleep(0.001)


def fill(port, chance, keys):
    client = Client(port)
    commands = []
    for number in range(3):
        for maker in MAKERS:
            maker(lambda *command: commands.append(command), f"{maker.__name__}:{number}".encode(), chance)
    client.pipeline(commands)
    for start in range(0, keys, 1000):
        pairs = [part for number in range(start, start + 1000) for part in (f"key:{number}", number)]
        client("MSET", *pairs)
    for number in range(0, keys, 100):
        client("PEXPIREAT", f"key:{number}", 4_102_444_800_000 + number)


def run(quorate, *args, on_event=lambda event: None):
    """An import to its end: the last event."""
    process = subprocess.Popen([quorate, "import", "--json", *args], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
    events = []
    for line in process.stdout:
        events.append(json.loads(line))
        on_event(events[-1])
    assert process.wait() == 0, events[-3:]
    return events[-1]


def by_file(quorate, cluster, site, writers):
    client = Client(site.port)
    before = {}

    def is_begun():
        before.update({writer.name: writer.acknowledged for writer in writers})
        try:
            return client("BGSAVE")
        except ErrorReply as error:
            # The replica's copy comes first.
            assert "in progress" in str(error), error
            return None

    until("BGSAVE to start", is_begun)
    until("BGSAVE to finish", lambda: b"rdb_bgsave_in_progress:0" in client("INFO", "persistence"))
    assert b"rdb_last_bgsave_status:ok" in client("INFO", "persistence")
    done = run(quorate, site.directory / "dump.rdb", "--to", f"127.0.0.1:{cluster.ports[0]}")
    return done, before


def by_stream(quorate, cluster, site, writers):
    stalled = []

    def stall(event):
        # A target that is slow: writes stand still for longer than Sentinels wait.
        if site.sentinels and not stalled and "writes have stopped" in event.get("text", ""):
            node = cluster.process_of(1)
            os.kill(node, signal.SIGSTOP)
            stalled.append(threading.Timer(STANDSTILL_SECONDS, os.kill, (node, signal.SIGCONT)))
            stalled[0].start()

    source, target = f"127.0.0.1:{site.port}", f"127.0.0.1:{cluster.ports[0]}"
    done = run(quorate, "--from", source, "--to", target, "--cut-over-when-lag-below", "100000", on_event=stall)
    if site.sentinels:
        assert stalled and done["pause_millis"] > 1000 * STANDSTILL_SECONDS, done
        for sentinel in site.sentinels:
            assert site.seen(sentinel) == (site.port, 1, SENTINELS - 1), site.seen(sentinel)
    for writer in writers:
        until("the source to reject a writer", lambda writer=writer: writer.refusal or not done["fenced"])
        assert writer.refusal is None or "NOREPLICAS" in writer.refusal, writer.refusal
    return done, {writer.name: writer.acknowledged for writer in writers}


def by_scan(quorate, cluster, site, writers):
    source, target = f"127.0.0.1:{site.port}", f"127.0.0.1:{cluster.ports[0]}"
    done = run(quorate, "--from", source, "--to", target, "--by-scan", "--cut-over-when-changes-below", "100000")
    for writer in writers:
        until("the source to reject a writer", lambda writer=writer: writer.refusal or not done["fenced"])
        assert writer.refusal is None or "NOREPLICAS" in writer.refusal, writer.refusal
    return done, {writer.name: writer.acknowledged for writer in writers}


WAYS = [
    ("file", by_file, 0),
    ("running", by_stream, 0),
    ("running, with Sentinels", by_stream, SENTINELS),
    ("by scan", by_scan, 0),
]


def cell(quorate, cluster, program, port, folder, way, keys):
    """One way for one server: what the table says of it."""
    target = Client(cluster.ports[0])
    target("FLUSHALL")
    _, move, sentinels = way
    with Servers(folder, signal.SIGTERM) as servers:
        site = Site(servers, program, port, sentinels)
        fill(port, random.Random(1), keys)
        writers = [Writer(port, f"counter:{number}") for number in range(4)]
        until("writes", lambda: all(writer.acknowledged > 10 for writer in writers))
        done, promised = move(quorate, cluster, site, writers)
        for name, count in promised.items():
            found = int(target("GET", name))
            assert found >= count, f"{name}: {count} was acknowledged, and {found} arrived"
        compared = done["compared"]
        assert compared["different"] == 0 and compared["keys"] >= keys, done
        # Those that are paused hear nothing before their server ends.
        for writer in writers:
            writer.is_over = True
    pause = f", {done['pause_millis']} ms" if "pause_millis" in done else ""
    return f"{compared['keys']} keys{pause}"


def main():
    quorate, port, first, folder, keys, *servers = sys.argv[1:]
    lines = []
    with DevCluster(quorate, pathlib.Path(folder) / "cluster", int(port)) as cluster:
        for server in servers:
            name, program = server.split("=", 1)
            cells = []
            for number, way in enumerate(WAYS):
                own = os.path.join(folder, f"{name}-{number}")
                cells.append(cell(quorate, cluster, program, int(first), own, way, int(keys)))
                print(f"{name}, {way[0]}: {cells[-1]}", flush=True)
            lines.append(f"| {name.replace('-', ' ').capitalize()} | {' | '.join(cells)} |")
    print("\n| source | " + " | ".join(way[0] for way in WAYS) + " |")
    print("|---" * (len(WAYS) + 1) + "|")
    print("\n".join(lines))


if __name__ == "__main__":
    main()
