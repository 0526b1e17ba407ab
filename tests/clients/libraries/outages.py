"""Subscribers and transactions of each library, through a restart of their node and 30 s without a quorum.

The same programs run against a Redis that is down for the same time. A program must recover with Quorate if it does
with Redis. The nodes run in the production profile, and Redis has the same user. All libraries go through each outage
together.

A program is started as `PROGRAM ROLE KEY HOST:PORT`, with APP_USER and APP_PASSWORD set. It prints `loaded`, and
connects once it has read a line. It handles only the failures that Redis has.

- A `subscriber` subscribes to the channel KEY, and prints `received MESSAGE`. It subscribes again after a connection
  error if its library leaves that to the application, but not after an error reply.
- `transactions` alternates between two transactions, numbered N, and continues after any error. The first adds N to
  the sets KEY:first and KEY:second, and prints `committed N`. The second changes a key that it watches, tries to add N
  to KEY:unguarded, and prints `aborted N`.
"""

import contextlib
import dataclasses
import itertools
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Callable

from harness import UNAVAILABLE, Client, Failed, Process, Servers, until
from harness.production import ProductionCluster
from harness.users import LOGIN, PASSWORD, USER, recommended_users
from libraries import Library
from relay import Relay

# In seconds: three times `hold-max`.
QUORUM_LOSS = 30
SUBSCRIBER, LATE_SUBSCRIBER, TRANSACTIONS = KINDS = ("subscriber", "late subscriber", "transactions")
REDIS = "Redis"
CHANNEL = "app:news"


@dataclasses.dataclass(frozen=True)
class Target:
    """The address that a group of programs connects to."""

    name: str
    port: int
    kinds: tuple[str, ...] = KINDS


@dataclasses.dataclass(frozen=True)
class Scenario:
    targets: list[Target]
    # Causes the outage and ends it. Its argument makes the late subscribers connect.
    outage: Callable[[Callable[[], None]], None]


class Program:
    """One library in one role, as a process. A late subscriber first connects during the outage."""

    def __init__(self, library: Library, kind: str, target: Target, directory: pathlib.Path):
        self.library, self.kind, self.target = library, kind, target
        self.name = f"{library.name}, {kind}, {target.name}"
        stem = re.sub(r"\W+", "-", self.name.lower())
        self.key = f"app:{stem}"
        self.output, self.errors = directory / f"{stem}.out", directory / f"{stem}.err"
        self.failure: str | None = None
        arguments = [TRANSACTIONS, self.key] if kind == TRANSACTIONS else [SUBSCRIBER, CHANNEL]
        with open(self.output, "w") as output, open(self.errors, "w") as errors:
            self.process = subprocess.Popen(
                [*library.outage_program, *arguments, f"127.0.0.1:{target.port}"],
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=errors,
                env=os.environ | LOGIN,
                bufsize=0,
            )

    def connect(self) -> None:
        self.process.stdin.write(b"\n")

    def printed(self, word: str) -> list[str]:
        """The rest of each complete line that starts with this word."""
        return re.findall(rf"^{word} ?(.*)\n", self.output.read_text(), re.MULTILINE)

    def last_errors(self) -> list[str]:
        """Without repetitions."""
        return [line for line, _ in itertools.groupby(self.errors.read_text().splitlines()) if line][-8:]

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()
        self.process.stdin.close()


class Site:
    """Five nodes and a Redis. With five, one node can keep running and another restart, and both lack a quorum."""

    def __init__(self, servers: Servers, quorate: pathlib.Path, base_port: int):
        self.cluster = ProductionCluster(servers, quorate, base_port + 1, "roles=any", size=5)
        self.redis_port = base_port
        options = ["--port", base_port, "--bind", "127.0.0.1", "--dir", servers.directory]
        # With `default` switched off, Redis 7.0 would drop the transactions of its AOF at a restart.
        users = ["--requirepass", "not-for-programs", "--user", USER, f">{PASSWORD}", *recommended_users()[USER]]
        # Each write reaches the file before its reply, which is enough to survive SIGKILL.
        persistence = ["--save", "", "--appendonly", "yes", "--appendfsync", "no"]
        self.redis = Process(servers, "redis", "redis-server", *options, *users, *persistence)
        self.wait_until_ready()

    def wait_until_ready(self) -> None:
        for port in (self.redis_port, *(node.port for node in self.cluster)):
            until(f"port {port} to accept a write", lambda port=port: ask(port, "INCR", "app:ready"), retry=UNAVAILABLE)


def ask(port: int, *command: object) -> object:
    with Client(port, PASSWORD, USER) as client:
        return client(*command)


def wait_until_listening(port: int) -> None:
    def listens() -> bool:
        with socket.create_connection(("127.0.0.1", port)):
            return True

    until(f"port {port} to accept connections", listens, retry=(OSError,))


def restart(site: Site) -> Scenario:
    """A graceful restart of the clients' node. Late subscribers connect as soon as it listens."""
    node = site.cluster.leader()

    def outage(connect_late: Callable[[], None]) -> None:
        for server in (node, site.redis):
            server.stop()
        node.start()
        wait_until_listening(node.port)
        connect_late()
        site.redis.start()

    return Scenario([Target("restarted node", node.port)], outage)


def quorum_loss(site: Site) -> Scenario:
    """The leader and three followers crash. One follower restarts at once, and the others after 30 s."""
    *absent, starting, survivor = site.cluster.roles()
    relay = Relay(survivor.port)

    def outage(connect_late: Callable[[], None]) -> None:
        for server in (*absent, starting, site.redis):
            server.stop(signal.SIGKILL)
        starting.start()
        wait_until_listening(starting.port)
        relay.drop_connections()
        connect_late()
        time.sleep(QUORUM_LOSS)
        for server in (*absent, site.redis):
            server.start()

    targets = [
        Target("surviving node", survivor.port),
        Target("reconnected to the surviving node", relay.port, (SUBSCRIBER,)),
        Target("starting node", starting.port),
    ]
    return Scenario(targets, outage)


def wait_for_each(
    programs: list[Program], what: str, is_done: Callable[[Program], bool], each_poll: Callable[[], None] = lambda: None
) -> None:
    """Records a failure for each program that exits or times out."""
    waiting = list(programs)

    def all_done() -> bool:
        each_poll()
        for program in list(waiting):
            if (status := program.process.poll()) is not None:
                program.failure = f"exited with status {status}"
            if program.failure or is_done(program):
                waiting.remove(program)
        return not waiting

    try:
        until(what, all_done)
    except Failed as error:
        for program in waiting:
            program.failure = str(error)


def wait_until_working(site: Site, programs: list[Program], moment: str) -> None:
    """Waits until each subscriber receives a new message, and each kind of transaction has its expected result."""
    words = ("committed", "aborted")
    # One more result may be that of a transaction which was already under way.
    wanted = {(program, word): len(program.printed(word)) + 2 for program in programs for word in words}

    def works(program: Program) -> bool:
        if program.kind == TRANSACTIONS:
            return all(len(program.printed(word)) >= wanted[program, word] for word in words)
        return moment in program.printed("received")

    def publish() -> None:
        for port in (site.redis_port, site.cluster[1].port):
            with contextlib.suppress(*UNAVAILABLE):
                ask(port, "PUBLISH", CHANNEL, moment)

    wait_for_each(programs, f"a message or a transaction {moment} the outage", works, publish)


def check_data(program: Program) -> str | None:
    """Returns the first violation among the program's transactions."""
    # One transaction: a write of the stopped program may still be in flight.
    reads = [("SMEMBERS", f"{program.key}:{name}") for name in ("first", "second", "unguarded")]
    with Client(program.target.port, PASSWORD, USER) as client:
        replies = client.pipeline([("MULTI",), *reads, ("EXEC",)])[-1]
    first, second, unguarded = (set(map(int, members)) for members in replies)
    violations = {
        "half applied": first ^ second,
        "acknowledged and lost": set(map(int, program.printed("committed"))) - first,
        "applied although a watched key had changed": unguarded,
    }
    return next((f"transactions {what}: {sorted(numbers)}" for what, numbers in violations.items() if numbers), None)


def run_scenario(site: Site, scenario: Scenario, libraries: list[Library], directory: pathlib.Path) -> list[Program]:
    """Returns the stopped programs, with their failures."""
    directory.mkdir(parents=True)
    programs: list[Program] = []
    with contextlib.ExitStack() as cleanup:
        for library, target in itertools.product(libraries, [Target(REDIS, site.redis_port), *scenario.targets]):
            for kind in target.kinds:
                programs.append(Program(library, kind, target, directory))
                cleanup.callback(programs[-1].stop)
            # A few at a time: a hundred starting interpreters would starve the nodes of CPU.
            group = programs[-len(target.kinds) :]
            wait_for_each(group, "the program to load", lambda program: bool(program.printed("loaded")))
        early = [program for program in programs if program.kind != LATE_SUBSCRIBER]
        late = [program for program in programs if program.kind == LATE_SUBSCRIBER]

        def connect(group: list[Program]) -> None:
            for program in group:
                program.connect()

        def require_no_failure() -> None:
            # Otherwise a broken program would count as one that does not recover with Redis.
            if broken := [describe(program) for program in programs if program.failure]:
                raise Failed("\n".join(["programs failed before the outage:", *broken]))

        require_no_failure()
        connect(early)
        wait_until_working(site, early, "before")
        require_no_failure()
        scenario.outage(lambda: connect(late))
        site.wait_until_ready()
        wait_until_working(site, programs, "after")
    for program in programs:
        if program.kind == TRANSACTIONS:
            program.failure = check_data(program) or program.failure
    return programs


def describe(program: Program) -> str:
    return "\n    ".join([f"{program.name}: {program.failure}", *program.last_errors()])


def report(programs: list[Program]) -> list[str]:
    """Prints and returns the result of each program that used Quorate."""
    references = {(each.library.name, each.kind): each for each in programs if each.target.name == REDIS}
    results = []
    for program in programs:
        if program.target.name == REDIS:
            if program.failure:
                print("note  ", describe(program))
            continue
        is_required = not references[program.library.name, program.kind].failure
        result = "ok" if not program.failure else "FAILED" if is_required else "exempt"
        print(f"{result:6}", describe(program) if program.failure else program.name, flush=True)
        results.append(result)
    return results


def run(quorate: pathlib.Path, libraries: list[Library], work: pathlib.Path, base_port: int) -> int:
    """Returns the exit status. The output of the programs and the logs of the servers stay in WORK/outages."""
    directory = work / "outages"
    shutil.rmtree(directory, ignore_errors=True)
    results: list[str] = []
    with Servers(directory / "servers") as servers:
        site = Site(servers, quorate, base_port)
        for plan in (restart, quorum_loss):
            print(f"--- {plan.__doc__}", flush=True)
            results += report(run_scenario(site, plan(site), libraries, directory / plan.__name__))
            servers.check()
            site.cluster.deployment.check_no_denials()
    passed, failed, exempt = map(results.count, ("ok", "FAILED", "exempt"))
    print(f"outages: {passed} passed, {failed} failed, {exempt} failed with Redis too", flush=True)
    return 1 if failed else 0
