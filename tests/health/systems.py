"""The two systems that a trial can run on, and what each must reply to Redis' tools. Redis is only the baseline.

A method that returns an iterator yields the problems that it finds at present.
"""

import contextlib
import threading
from collections.abc import Callable, Iterator

import balancer
from harness import UNAVAILABLE, Client, Servers, until
from hosts import PASSWORD, QuorateHost, RedisHost, Site, run
from scenarios import REPLICA, Scenario

START_TIMEOUT = 120
CLOSE_TIMEOUT = 60
WATCH_INTERVAL = 0.25


class RedisSystem:
    def __init__(self, servers: Servers, scenario: Scenario):
        self.site = Site(servers, RedisHost, scenario.order, scenario.leader, scenario.disk_size)
        for host in self.site.hosts:
            host.launch(self.site[scenario.leader], *scenario.redis_flags)
            until(f"{host.name} to start", lambda host=host: host.reply("PING") == "PONG")

    def unhealthy(self) -> Iterator[str]:
        if (roles := sorted(host.role() for host in self.site.hosts)) != ["master", "slave up", "slave up"]:
            yield f"the roles are {roles}"
        yield from (f"{host.name} has not joined" for host in self.site.hosts if not host.knows_site())

    def masters(self) -> list[RedisHost]:
        return [host for host in self.site.hosts if host.role() == "master"]


class QuorateSystem:
    def __init__(self, servers: Servers, scenario: Scenario, roles: str):
        self.scenario, self.roles = scenario, roles
        self.site = site = Site(servers, QuorateHost, scenario.order, scenario.leader, scenario.disk_size)
        if roles == "any":
            site.unused = site.hosts[-1]
        for host in site.hosts:
            priority = f"--leader-priority={int(host.number == scenario.leader)}"
            host.launch(f"--roles={roles}", priority, *scenario.flags, is_managed=scenario.is_managed)
        # As with Redis, the clients start on the scenario's leader. Some would stay on an earlier one.
        until("the preferred leader", site[scenario.leader].is_leader, START_TIMEOUT, retry=UNAVAILABLE)

    def masters(self) -> list[QuorateHost]:
        return [host for host in self.site.hosts if self.usual_role(host) == "master"]

    def usual_role(self, host: QuorateHost) -> str:
        return "master" if self.roles == "any" or host.is_leader() else "slave up"

    def unhealthy(self) -> Iterator[str]:
        for host in self.site.hosts:
            host.processes[0].check()
            if (cause := host.readiness()) != "ready":
                yield f"{host.name} is not ready: {cause}"
                return
            replies = (host.reply("PING"), host.role(), host.named_master())
            masters = [master.address for master in self.masters()]
            if replies[:2] != ("PONG", self.usual_role(host)) or replies[2] not in masters:
                yield f"{host.name} replies {replies}"

    def wrong_cause(self) -> Iterator[str]:
        if self.scenario.cause not in (cause := self.site.first.readiness()):
            yield f"/readyz says {cause!r}, expected {self.scenario.cause!r}"

    def wrong_replies(self, early_connection: Client) -> Iterator[str]:
        """`early_connection` has logged in to the first host before the fault."""
        yield from self.wrong_cause()
        host, expected = self.site.first, self.scenario.replies
        ping = host.reply("PING", password=PASSWORD if expected.accepts_login else None)
        if not ping.startswith(expected.ping):
            yield f"PING gets {ping!r}, expected {expected.ping!r}"
        role = self.usual_role(host) if expected.role == "unchanged" else expected.role
        if role and (actual := host.role(None if expected.accepts_login else early_connection)) != role:
            yield f"INFO says {actual!r}, expected {role!r}"
        passes = not expected.fails_check and role == "master"
        if (host.name in balancer.passing()) != passes:
            yield f"{host.name} {'fails' if passes else 'passes'} HAProxy's check"
        if not self.scenario.can_serve:
            yield from self.failed_liveness_probes()

    def failed_liveness_probes(self) -> Iterator[str]:
        for host in self.site.hosts:
            if host.processes[0].process:
                reply = run("env", f"REDISCLI_AUTH={PASSWORD}", "redis-cli", "-h", host.address, "ping").strip()
                if reply != "PONG":
                    yield f"redis-cli ping gets {reply!r} from {host.name}"

    def remember_replica(self) -> Client | None:
        """A connection that has been told that the first host is a replica, only because of the fault."""
        if self.scenario.replies != REPLICA or self.roles == "leader" or self.site.first.role() != "slave down":
            return None
        remembering = self.site.first.client(CLOSE_TIMEOUT)
        remembering("INFO", "replication")
        return remembering

    @staticmethod
    def kept_open(remembering: Client) -> Iterator[str]:
        try:
            # Such a client sends nothing, and asks for the role again only on a new connection.
            with remembering, contextlib.suppress(ConnectionError):
                remembering.reply()
        except TimeoutError:
            yield "a client that remembers a replica keeps its connection"

    def wrong_lookups(self, host: QuorateHost) -> Iterator[str]:
        """Some libraries try the next Sentinel only after a failed connection."""
        if (master := host.named_master()) == "null" or master.startswith("-"):
            yield f"the Sentinel port of {host.name} replies {master}"

    def disturbed_bystander(self) -> Callable[[QuorateHost], Iterator[str]]:
        """A check that an ordinary event on one host changes no reply of the others."""
        excused = {self.site.unused if self.scenario.is_harmless else self.site.first}

        def check(host: QuorateHost) -> Iterator[str]:
            if host in excused:
                return
            ping, role, master = host.reply("PING"), host.role(), host.named_master()
            # With `leader`, roles and links follow the election.
            has_usual_role = role == "master" or (self.roles == "leader" and role.startswith("slave"))
            is_changed = ping != "PONG" or not has_usual_role or master.startswith(("-", "!"))
            # On a slow machine, an election can outlast the readiness timeout. It then is an outage.
            if host.readiness() != "ready":
                excused.add(host)
            elif is_changed and "!TimeoutError" not in (ping, role, master):
                yield f"an ordinary event changes the replies of {host.name}: {ping}, {role}, {master}"

        return check

    def changed_role(self) -> Callable[[QuorateHost], Iterator[str]]:
        """A check that each host keeps its present role."""
        before = {host: self.usual_role(host) for host in self.site.hosts}

        def check(host: QuorateHost) -> Iterator[str]:
            if (role := host.role()) != before[host]:
                yield f"a problem of all nodes changes the role of {host.name} from {before[host]!r} to {role!r}"

        return check

    @contextlib.contextmanager
    def watching(self, check: Callable[[QuorateHost], Iterator[str]], problems: list[str]) -> Iterator[None]:
        """Samples each host throughout the block, for replies that must never occur."""
        is_over, seen = threading.Event(), set()

        def watch(host: QuorateHost) -> None:
            while not is_over.wait(WATCH_INTERVAL):
                seen.update(check(host))

        watchers = [threading.Thread(target=watch, args=(host,), daemon=True) for host in self.site.hosts]
        for watcher in watchers:
            watcher.start()
        try:
            yield
        finally:
            is_over.set()
            for watcher in watchers:
                watcher.join()
            problems += sorted(seen)
