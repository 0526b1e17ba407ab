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

tests = pathlib.Path(__file__).parents[1]
sys.path[:0] = [str(tests), str(tests / "dump")]
import check as values
from check import Client
from dev import Cluster, until

MAKERS = [values.string, values.list, values.set, values.hash, values.sorted_set, values.stream]
SENTINELS = 3
# Shorter than anybody sets it, and shorter than writes stand still here.
DOWN_AFTER_MILLIS = 1000
STANDSTILL_SECONDS = 4


def answers(port):
    try:
        return Client(port)("PING") == b"PONG"
    except (OSError, EOFError, RuntimeError):
        return False


class Site:
    """A master with a replica, and Sentinels if they are wanted."""

    def __init__(self, program, port, folder, sentinels):
        self.port, self.folder, self.processes = port, folder, []
        replica = os.path.join(folder, "replica")
        os.makedirs(replica)
        common = ["--bind", "127.0.0.1", "--save", "", "--port"]
        self.start(program, *common, str(port), "--dir", folder)
        self.start(program, *common, str(port + 1), "--dir", replica, "--replicaof", "127.0.0.1", str(port))
        self.sentinels = [port + 2 + number for number in range(sentinels)]
        for own in self.sentinels:
            settings = os.path.join(folder, f"sentinel-{own}.conf")
            with open(settings, "w", encoding="utf-8") as file:
                file.write(
                    f"port {own}\nbind 127.0.0.1\ndir {folder}\nsentinel monitor site 127.0.0.1 {port} 2\n"
                    f"sentinel down-after-milliseconds site {DOWN_AFTER_MILLIS}\nlogfile {settings}.log\n"
                )
            self.start(program, settings, "--sentinel")
        for own in [port, port + 1, *self.sentinels]:
            until(f"the server at {own}", lambda own=own: answers(own))
        for own in self.sentinels:
            until("the Sentinels know each other", lambda own=own: self.seen(own) == (port, 1, SENTINELS - 1))

    def start(self, *command):
        self.processes.append(subprocess.Popen(command, stdout=subprocess.DEVNULL))

    def seen(self, sentinel):
        """What a Sentinel says: the master's port, and how many replicas and other Sentinels it knows."""
        said = Client(sentinel)("SENTINEL", "MASTER", "site")
        said = dict(zip(said[::2], said[1::2], strict=True))
        return int(said[b"port"]), int(said[b"num-slaves"]), int(said[b"num-other-sentinels"])

    def stop(self):
        for process in self.processes:
            process.terminate()
        for process in self.processes:
            process.wait()


class Writer:
    """Counts up a key on one connection, until it is refused. An answer is a promise."""

    def __init__(self, port, name):
        self.port, self.name, self.acknowledged, self.refusal, self.is_over = port, name, 0, None, False
        threading.Thread(target=self.work, daemon=True).start()

    def work(self):
        client = Client(self.port)
        client.socket.settimeout(300)
        while not self.is_over:
            try:
                self.acknowledged = client("INCR", self.name)
            except (OSError, EOFError, RuntimeError) as error:
                self.refusal = str(error) or type(error).__name__
                return
            time.sleep(0.001)


def fill(port, chance, keys):
    client = Client(port)
    with client.pipeline() as later:
        for number in range(3):
            for maker in MAKERS:
                maker(later, f"{maker.__name__}:{number}".encode(), chance)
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
        except RuntimeError as error:
            # The replica's copy comes first.
            assert "in progress" in str(error), error
            return None

    until("a save", is_begun)
    until("the file", lambda: b"rdb_bgsave_in_progress:0" in client("INFO", "persistence"))
    assert b"rdb_last_bgsave_status:ok" in client("INFO", "persistence")
    done = run(quorate, os.path.join(site.folder, "dump.rdb"), "--to", f"127.0.0.1:{cluster.ports[0]}")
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
        until("a writer hears that it is over", lambda writer=writer: writer.refusal or not done["fenced"])
        assert writer.refusal is None or "NOREPLICAS" in writer.refusal, writer.refusal
    return done, {writer.name: writer.acknowledged for writer in writers}


def by_scan(quorate, cluster, site, writers):
    source, target = f"127.0.0.1:{site.port}", f"127.0.0.1:{cluster.ports[0]}"
    done = run(quorate, "--from", source, "--to", target, "--by-scan", "--cut-over-when-changes-below", "100000")
    for writer in writers:
        until("a writer hears that it is over", lambda writer=writer: writer.refusal or not done["fenced"])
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
    site = Site(program, port, folder, sentinels)
    try:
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
    finally:
        site.stop()
    pause = f", {done['pause_millis']} ms" if "pause_millis" in done else ""
    return f"{compared['keys']} keys{pause}"


def main():
    quorate, port, first, folder, keys, *servers = sys.argv[1:]
    lines = []
    with Cluster(quorate, pathlib.Path(folder) / "cluster", int(port)) as cluster:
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
