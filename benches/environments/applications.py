"""The application workloads of `run.py`. Each repeats one operation for some time, and returns its latencies in seconds.

Clients connect to `port`. Subscribers and workers connect to `other`, which for Quorate is another node.
"""

import concurrent.futures
import itertools
import json
import multiprocessing
import os
import pathlib
import shutil
import subprocess
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from harness import Client
from harness.users import LOGIN
from workloads import BACKGROUND_RATE

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parents[1]
PACKAGES = pathlib.Path(os.environ.get("QUORATE_CACHE", ROOT / "target")) / "bench-applications"
WARM_UP = 0.1
CONTENDERS = 8
# The exit status of celery_tasks.py.
MISSED_RESULT = 3
CACHED_KEYS = 5000
BACKLOG_JOBS_PER_SECOND = 2500
SESSIONS, SESSION_BYTES, REQUESTS_PER_CHANGE = 1000, 512, 10

RELEASE = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0"
COUNT = "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('PEXPIRE', KEYS[1], 1000) end return n"


@dataclass
class Application:
    port: int
    other: int
    seconds: float
    # Whether `program` logs in as the restricted user.
    logs_in: bool = False
    has_missed_result: bool = False

    def run(self, name: str) -> list[float]:
        method, *arguments = name.split()
        workload: Callable[..., list[float]] = getattr(self, method)
        return workload(*arguments)

    def repeat(self, operation: Callable[[], object]) -> list[float]:
        latencies, start = [], time.perf_counter() + WARM_UP
        while (began := time.perf_counter()) < start + self.seconds:
            operation()
            if began >= start:
                latencies.append(time.perf_counter() - began)
        return latencies

    def script(self, source: str) -> list[float]:
        with Client(self.port) as client:
            sha = client("SCRIPT", "LOAD", source)
            return self.repeat(lambda: client("EVALSHA", sha, 1, "app:counter"))

    def get(self) -> list[float]:
        with Client(self.port) as client:
            return self.repeat(lambda: client("GET", "app:value"))

    def set(self) -> list[float]:
        with Client(self.port) as client:
            return self.repeat(lambda: client("SET", "app:value", "value"))

    def reading_script(self) -> list[float]:
        return self.script("return redis.call('GET', KEYS[1])")

    def rate_limiter(self) -> list[float]:
        return self.script(COUNT)

    def empty_pop(self) -> list[float]:
        with Client(self.port) as client:
            return self.repeat(lambda: client("RPOP", "app:empty"))

    def reads_during(self, write: Callable[[int], Sequence[object]]) -> list[float]:
        """`GET`, while another process sends numbered writes to the other node."""

        def keep_writing() -> None:
            with Client(self.other) as writer:
                for number in itertools.count(CACHED_KEYS):
                    due = time.perf_counter() + 1 / BACKGROUND_RATE
                    writer(*write(number))
                    time.sleep(max(0, due - time.perf_counter()))

        process = multiprocessing.get_context("fork").Process(target=keep_writing)
        with Client(self.port) as client:
            client("SET", "app:read", bytes(128), "EX", 600)
            process.start()
            try:
                latencies = self.repeat(lambda: client("GET", "app:read"))
                if not process.is_alive():
                    raise SystemExit("the background writes have failed")
                return latencies
            finally:
                process.terminate()
                process.join()

    def reads_during_scripts(self) -> list[float]:
        return self.reads_during(lambda _: ("EVAL", COUNT, 1, "app:counter"))

    def reads_in_cache(self) -> list[float]:
        """Each write evicts. Only this workload's keys and short-lived ones have an expiry."""

        def write(number: int) -> Sequence[object]:
            return "SET", f"app:cached:{number}", bytes(128), "EX", 600

        with Client(self.port) as client:
            client.pipeline([write(number) for number in range(CACHED_KEYS)])
            used = client("INFO", "memory").split(b"used_memory:")[1].split()[0]
            client("CONFIG", "SET", "maxmemory-policy", "volatile-lru", "maxmemory", used)
            try:
                return self.reads_during(write)
            finally:
                client("CONFIG", "SET", "maxmemory-policy", "noeviction", "maxmemory", 0)
                client("DEL", *client("KEYS", "app:cached:*"))

    def publish(self) -> list[float]:
        with Client(self.port) as client, Client(self.other) as subscriber:
            subscriber("SUBSCRIBE", "app:events")
            return self.deliveries(client, subscriber, lambda: None, "PUBLISH", "app:events", "event")

    def push(self) -> list[float]:
        with Client(self.port) as client, Client(self.other) as worker, Client(self.other) as observer:

            def block() -> None:
                worker.send("BRPOP", "app:jobs", 0)
                while b"blocked_clients:0" in observer("INFO", "clients"):
                    pass
                # A write that follows the pop in the log.
                observer("SET", "app:blocked", 1)

            return self.deliveries(client, worker, block, "LPUSH", "app:jobs", "job")

    def deliveries(self, sender: Client, receiver: Client, prepare: Callable[[], None], *command: str) -> list[float]:
        """The time from sending a command until the receiver has read its result."""
        latencies = []

        def deliver() -> None:
            prepare()
            began = time.perf_counter()
            sender.send(*command)
            receiver.reply()
            latencies.append(time.perf_counter() - began)
            sender.reply()

        count = len(self.repeat(deliver))
        return latencies[-count:]

    def session_store(self) -> list[float]:
        """Each request reads a session and renews it. Some change it."""
        numbers = itertools.count()
        with Client(self.port) as client:

            def request() -> None:
                number = next(numbers)
                key = f"app:session:{number % SESSIONS}"
                if client("GET", key) is None or number % REQUESTS_PER_CHANGE == 0:
                    client("SET", key, bytes(SESSION_BYTES), "EX", 3600)
                else:
                    client("EXPIRE", key, 3600)

            return self.repeat(request)

    def lock(self) -> list[float]:
        """Each contender polls until it has the lock, and releases it."""

        def contend(token: int) -> list[float]:
            with Client(self.port) as client:
                release = client("SCRIPT", "LOAD", RELEASE)

                def cycle() -> None:
                    while client("SET", "app:lock", token, "NX", "PX", 10_000) is None:
                        pass
                    client("EVALSHA", release, 1, "app:lock", token)

                return self.repeat(cycle)

        with concurrent.futures.ThreadPoolExecutor(CONTENDERS) as threads:
            return list(itertools.chain.from_iterable(threads.map(contend, range(CONTENDERS))))

    def celery(self) -> list[float]:
        packages = ("celery>=5.4", "packaging", "redis>=5")
        subprocess.run([ROOT / "tests/python-packages", PACKAGES / "venv", *packages], check=True)
        try:
            return self.program(PACKAGES / "venv/bin/python", "-B", HERE / "celery_tasks.py")
        except subprocess.CalledProcessError as error:
            if error.returncode != MISSED_RESULT:
                raise
            self.has_missed_result = True
            return list(json.loads(error.output))

    def ioredis(self, *arguments: str) -> list[float]:
        return self.program("node", with_modules("ioredis_requests.mjs"), *arguments)

    def bullmq(self, concurrency: str) -> list[float]:
        return self.program("node", with_modules("bullmq_jobs.mjs"), concurrency)

    def bullmq_backlog(self) -> list[float]:
        """The number of jobs is fixed, so `seconds` becomes the time that they took."""
        jobs = round(self.seconds * BACKLOG_JOBS_PER_SECOND)
        backlog("add", self.port, jobs)
        waits = backlog("drain", self.other, jobs)
        self.seconds = max(waits)
        return waits

    def program(self, *command: object) -> list[float]:
        return latencies_from(*command, self.port, self.other, self.seconds, **(LOGIN if self.logs_in else {}))


def latencies_from(*command: object, **variables: str) -> list[float]:
    latencies: list[float] = json.loads(subprocess.check_output(list(map(str, command)), env=os.environ | variables))
    return latencies


def with_modules(script: str) -> str:
    """Installs BullMQ and ioredis, and returns a copy of the script beside them, where Node looks for modules."""
    subprocess.run([ROOT / "tests/node-packages", PACKAGES, "bullmq@6", "ioredis@6"], check=True)
    return str(shutil.copy(HERE / script, PACKAGES))


def backlog(action: str, port: int, jobs: int) -> list[float]:
    return latencies_from("node", with_modules("bullmq_backlog.mjs"), action, port, jobs)
