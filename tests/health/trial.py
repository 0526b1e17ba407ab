"""One scenario on one site: before, during and after the fault. suite.py runs it in namespaces of its own.

    trial.py DIRECTORY SCENARIO redis|any|leader [CLIENT…]

The named clients must be served during the fault. The result is one line of JSON.
"""

import contextlib
import json
import pathlib
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator

from applications import CLIENTS, Applications, Period
from harness import UNAVAILABLE, Client, Failed, Servers, until
from hosts import PASSWORD, Host, QuorateHost, RedisHost, Site, run
from scenarios import REPLICA, SCENARIOS, Scenario

# For conditions that take a few seconds on a quiet machine.
SETTLE_TIMEOUT = 60
# How long clients get with Redis. If that is too short, Quorate has fewer clients to serve, and nothing fails.
REDIS_TIMEOUT = 20
POLL_INTERVAL = 0.25
WATCH_INTERVAL = 0.1


def remaining(problems: Callable[[], Iterator[str]], timeout: float = SETTLE_TIMEOUT) -> list[str]:
    """Waits until there is no problem. Returns those that are left after the timeout."""
    deadline = time.monotonic() + timeout
    while True:
        try:
            found = list(problems())
        except UNAVAILABLE as error:
            found = [repr(error)]
        if not found or time.monotonic() > deadline:
            return found
        time.sleep(POLL_INTERVAL)


def unserved(period: Period, clients: tuple[str, ...] = CLIENTS) -> Iterator[str]:
    return (f"{client} is not served: {why}" for client, why in period.unserved().items() if client in clients)


class Trial:
    """`problems` fail the suite. `unserved` has the clients that were not served during the fault."""

    def __init__(self, servers: Servers, scenario: Scenario, kind: type[Host]):
        self.servers, self.scenario = servers, scenario
        self.site = Site(servers, kind, scenario.order, scenario.disk_size)
        self.problems: list[str] = []
        self.unserved: dict[str, str] = {}

    def expect(self, phase: str, problems: Callable[[], Iterator[str]], delay: int = 0) -> None:
        self.problems += [f"{phase}: {problem}" for problem in remaining(problems, delay + SETTLE_TIMEOUT)]

    def require(self, phase: str, problems: Callable[[], Iterator[str]]) -> None:
        if found := remaining(problems, 2 * SETTLE_TIMEOUT):
            raise Failed(f"{phase}: {'; '.join(found)}")

    def start_applications(self) -> None:
        self.applications = Applications(self.servers, self.site.hosts)
        period = Period(self.applications)
        self.require("before the fault", lambda: unserved(period))


class RedisTrial(Trial):
    def run(self) -> None:
        for host in self.site.hosts:
            host.launch(self.site[self.scenario.leader])
            until(f"{host.name} to start", lambda host=host: host.reply("PING") == "PONG")
        self.require("before the fault", self.unformed)
        self.start_applications()
        with contextlib.contextmanager(self.scenario.redis_fault)(self.site):
            period = Period(self.applications)
            # Without a replica, the master already rejects writes.
            remaining(lambda: unserved(period), REDIS_TIMEOUT if self.scenario.can_serve else 0)
            self.unserved = period.unserved()

    def unformed(self) -> Iterator[str]:
        for host in self.site.hosts:
            if host.role() not in ("master", "slave up") or not host.knows_site():
                yield f"{host.name} has not joined"


class QuorateTrial(Trial):
    def __init__(self, servers: Servers, scenario: Scenario, roles: str, required: tuple[str, ...]):
        super().__init__(servers, scenario, QuorateHost)
        self.roles, self.required = roles, required

    def run(self) -> None:
        scenario, site = self.scenario, self.site
        for host in site.hosts:
            priority = f"--leader-priority={int(host.number == scenario.leader)}"
            host.launch(f"--roles={self.roles}", priority, *scenario.flags, is_managed=scenario.is_managed)
        # As with Redis, the clients start on the scenario's leader. Some would stay on an earlier one.
        until("the preferred leader", site[scenario.leader].is_leader, 2 * SETTLE_TIMEOUT, retry=UNAVAILABLE)
        self.require("before the fault", self.unhealthy)
        self.start_applications()
        with site.first.client() as self.early_connection, self.watching():
            with contextlib.contextmanager(scenario.fault)(site):
                remembering = self.check_fault()
            if not scenario.is_permanent:
                self.check_recovery(remembering)
        self.servers.check()

    def check_fault(self) -> Client | None:
        """Returns a connection that has been told that the node is a replica, only because of the fault."""
        if self.scenario.cause:
            self.require("the fault", self.wrong_cause)
        period = Period(self.applications)

        def problems() -> Iterator[str]:
            if self.scenario.cause:
                yield from self.wrong_cause()
                yield from self.wrong_replies()
            yield from unserved(period, self.required)

        self.expect("during the fault", problems, self.scenario.grace_period)
        self.unserved = period.unserved()
        if not self.scenario.cause or self.scenario.replies != REPLICA:
            return None
        if not self.scenario.can_serve:
            self.expect("during the fault", self.failed_liveness_probes)
        if self.roles == "leader" or self.site.first.role() != "slave down":
            return None
        remembering = self.site.first.client(SETTLE_TIMEOUT)
        remembering("INFO", "replication")
        return remembering

    def check_recovery(self, remembering: Client | None) -> None:
        self.require("after the fault", self.unhealthy)
        period = Period(self.applications)

        def problems() -> Iterator[str]:
            masters = {host.name for host in self.site.hosts if self.roles == "any" or host.is_leader()}
            if (balanced := self.applications.balanced()) != masters:
                yield f"HAProxy uses {sorted(balanced)}, expected {sorted(masters)}"
            yield from unserved(period)

        self.expect("after the fault", problems)
        if remembering:
            try:
                # Such a client sends nothing, and asks for the role again only on a new connection.
                with remembering, contextlib.suppress(ConnectionError):
                    remembering.reply()
            except TimeoutError:
                self.problems.append("after the fault: a client that remembers a replica keeps its connection")

    def wrong_cause(self) -> Iterator[str]:
        if self.scenario.cause not in (cause := self.site.first.readiness()):
            yield f"/readyz says {cause!r}, expected {self.scenario.cause!r}"

    def wrong_replies(self) -> Iterator[str]:
        host, expected = self.site.first, self.scenario.replies
        if not (ping := host.reply("PING", password=PASSWORD if expected.accepts_login else None)).startswith(
            expected.ping
        ):
            yield f"PING gets {ping!r}, expected {expected.ping!r}"
        role = self.usual_role(host) if expected.role == "unchanged" else expected.role
        if role and (actual := host.role(None if expected.accepts_login else self.early_connection)) != role:
            yield f"INFO says {actual!r}, expected {role!r}"
        passes = not expected.fails_check and role == "master"
        if (host.name in self.applications.balanced()) != passes:
            yield f"{host.name} {'fails' if passes else 'passes'} HAProxy's check"

    def failed_liveness_probes(self) -> Iterator[str]:
        for host in self.site.hosts:
            if host.processes[0].process:
                reply = run("env", f"REDISCLI_AUTH={PASSWORD}", "redis-cli", "-h", host.address, "ping").strip()
                if reply != "PONG":
                    yield f"redis-cli ping gets {reply!r} from {host.name}"

    def usual_role(self, host: QuorateHost) -> str:
        return "master" if self.roles == "any" or host.is_leader() else "slave up"

    def unhealthy(self) -> Iterator[str]:
        for host in self.site.hosts:
            host.processes[0].check()
            if (cause := host.readiness()) != "ready":
                yield f"{host.name} is not ready: {cause}"
                return
            replies = (host.reply("PING"), host.role(), host.named_master())
            masters = [master.address for master in self.site.hosts if self.roles == "any" or master.is_leader()]
            if replies[:2] != ("PONG", self.usual_role(host)) or replies[2] not in masters:
                yield f"{host.name} replies {replies}"

    @contextlib.contextmanager
    def watching(self) -> Iterator[None]:
        """Samples each host throughout the block, for replies that must never occur."""
        is_over, seen = threading.Event(), set()

        def watch(host: QuorateHost) -> None:
            is_bystander = not self.scenario.cause and host is not self.site.first
            while not is_over.wait(WATCH_INTERVAL):
                if (master := host.named_master()) == "null":
                    seen.add(f"the Sentinel port of {host.name} replies null")
                if not is_bystander:
                    continue
                # On a slow machine, an election can outlast the readiness timeout. It then is an outage.
                is_bystander = host.readiness() == "ready"
                ping, role = host.reply("PING"), host.role()
                # With `leader`, roles and links follow the election.
                has_usual_role = role == "master" or (self.roles == "leader" and role.startswith("slave"))
                is_changed = ping != "PONG" or not has_usual_role or master.startswith(("-", "!"))
                if is_changed and is_bystander and "!TimeoutError" not in (ping, role, master):
                    seen.add(f"an ordinary event changes the replies of {host.name}: {ping}, {role}, {master}")

        watchers = [threading.Thread(target=watch, args=(host,), daemon=True) for host in self.site.hosts]
        for watcher in watchers:
            watcher.start()
        try:
            yield
        finally:
            is_over.set()
            for watcher in watchers:
                watcher.join()
            self.problems += sorted(seen)


def main(directory: str, name: str, variant: str, *required: str) -> None:
    scenario = next(scenario for scenario in SCENARIOS if scenario.name == name)
    with Servers(pathlib.Path(directory)) as servers:
        if variant == "redis":
            trial = RedisTrial(servers, scenario, RedisHost)
        else:
            trial = QuorateTrial(servers, scenario, variant, required)
        try:
            trial.run()
        except Failed as error:
            trial.problems.append(str(error))
        except UNAVAILABLE:
            trial.problems.append(traceback.format_exc())
        print(json.dumps({"problems": trial.problems, "unserved": trial.unserved}))


if __name__ == "__main__":
    main(*sys.argv[1:])
