"""The verifying client. Each writer appends numbers to its own list, so every single write can be checked."""

import collections
import contextlib
import itertools
import threading
import time

from daemon import run
from release import TIMEOUT
from resp import Client, Closed, Failed, Late, Refused, expect, until

WRITE_INTERVAL = 0.05
CONNECT_TIMEOUT = 5


def check_list(key, stored, acknowledged, unknown):
    """The list holds each acknowledged write once and in order. A write with an unknown outcome may be there too."""
    if doubled := [number for number, count in collections.Counter(stored).items() if count > 1]:
        raise Failed(f"{key}: doubled writes {doubled[:10]}")
    if lost := sorted(set(acknowledged) - set(stored)):
        raise Failed(f"{key}: lost writes {lost[:10]}")
    if [number for number in stored if number not in unknown] != acknowledged:
        raise Failed(f"{key}: it has rejected or reordered writes")


class Writer(threading.Thread):
    def __init__(self, workload, key, is_persistent):
        super().__init__(daemon=True)
        self.workload, self.key, self.is_persistent = workload, key, is_persistent
        self.acknowledged, self.unknown = [], set()
        self.times = []
        # (time, kind, text); the kinds are "connect", "rejected" and "disconnected".
        self.errors = []
        # Held during each write, so that the check sees no write in flight.
        self.lock = threading.Lock()
        self.client = None

    def run(self):
        for number in itertools.count():
            if self.workload.stopping.wait(WRITE_INTERVAL):
                return self.disconnect()
            with self.lock:
                self.write(number)

    def write(self, number):
        try:
            self.client = self.client or self.connect()
        except (Closed, Late, Refused) as error:
            self.errors.append((time.time(), "connect", str(error)))
            return
        try:
            self.client("RPUSH", self.key, number)
            self.acknowledged.append(number)
            self.times.append(time.time())
            if self.is_persistent:
                return
        except Refused as error:
            self.errors.append((time.time(), "rejected", str(error)))
        except (Closed, Late) as error:
            self.unknown.add(number)
            self.errors.append((time.time(), "disconnected", str(error)))
        self.disconnect()

    def connect(self):
        client = Client.to(self.workload.address, seconds=CONNECT_TIMEOUT)
        try:
            client("AUTH", self.workload.password)
        except (Closed, Late, Refused):
            client.close()
            raise
        return client

    def disconnect(self):
        if self.client:
            self.client.close()
            self.client = None


class Workload:
    """Four persistent connections to the Service, and two writers that connect for each write. None retries."""

    def __init__(self, release):
        self.release = release
        self.address, self.password = release.address(), release.password()
        self.stopping = threading.Event()
        self.writers = [Writer(self, f"writer:{index}", is_persistent=index < 4) for index in range(6)]
        for writer in self.writers:
            writer.start()
        self.progress()

    def progress(self):
        now = time.time()
        until("a write by every writer", TIMEOUT, lambda: all(w.times and w.times[-1] > now for w in self.writers))

    def stop(self):
        self.stopping.set()
        for writer in self.writers:
            writer.join()

    def verify(self):
        """Returns the number of acknowledged writes."""
        for writer in self.writers:
            with writer.lock:
                stored = [int(number) for number in self.release.call("LRANGE", writer.key, 0, -1)]
                check_list(writer.key, stored, writer.acknowledged, writer.unknown)
        return sum(len(writer.acknowledged) for writer in self.writers)

    def forget_failed_connections(self):
        """Deletes the conntrack entries of connection attempts to pods that are gone.

        They last two minutes, and send a writer that reuses the source port to the same pod, where it waits for 3 s.
        """
        entries = ("--proto", "tcp", "--state", "SYN_SENT", "--orig-dst", self.address)
        with contextlib.ExitStack() as paused:
            for writer in self.writers:
                paused.enter_context(writer.lock)
            # Its status is 1 if there is nothing to delete, so check the outcome instead.
            with contextlib.suppress(Failed):
                run("conntrack", "--delete", *entries)
            expect("stale conntrack entries", "", run("conntrack", "--dump", *entries))

    def errors(self, since):
        return collections.Counter((kind, text) for w in self.writers for at, kind, text in w.errors if at >= since)

    def longest_pause(self, since):
        """The longest time for which any one writer got no acknowledgement."""
        self.progress()
        series = ([since, *(at for at in writer.times if at > since)] for writer in self.writers)
        return max(after - before for times in series for before, after in itertools.pairwise(times))
