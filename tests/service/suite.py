"""Kills, pauses, partitions, replaces and restores instances of the example service, while users send requests.

After each scenario, every instance must have all acknowledged sessions and jobs, and fencing tokens must have only risen.
"""

import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import urllib.error
from typing import Any

from harness import QUORATE, TIMEOUT, UNAVAILABLE, Client, Failed, Servers, call, http, until
from instance import Instance, LockEvent
from users import Users


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise Failed(f"{what}: found {found!r}, expected {expected!r}")


def quorate(*arguments: object, statuses: tuple[int, ...] = (0,)) -> Any:
    done = subprocess.run([QUORATE, *map(str, arguments), "--json"], capture_output=True, text=True, check=False)
    if done.returncode not in statuses:
        raise Failed(f"quorate {arguments} exited with status {done.returncode}:\n{done.stdout}{done.stderr}")
    return json.loads(done.stdout)


def status_of(instance: Instance, path: str, body: object = None, session: str | None = None) -> int:
    try:
        instance.request(path, body, session)
    except urllib.error.HTTPError as error:
        return error.code
    return 200


class Service:
    def __init__(self, servers: Servers, binary: pathlib.Path):
        self.servers, self.binary, self.users = servers, binary, Users()
        self.instances = [Instance(servers, binary, number) for number in (1, 2, 3)]
        self.members = list(self.instances)

    def others(self, instance: Instance) -> list[Instance]:
        return [member for member in self.members if member is not instance]

    def acquisitions(self) -> list[tuple[LockEvent, Instance]]:
        """In the order of their times."""
        return sorted(
            (event, each) for each in self.instances for event in each.lock_events() if event.kind == "started"
        )

    def holder(self, after_token: int = 0) -> tuple[LockEvent, Instance]:
        """Waits until the lock's latest holder has a greater token, and has written a report with it."""

        def find() -> tuple[LockEvent, Instance] | None:
            for event, instance in self.acquisitions()[-1:]:
                if event.token > after_token and call(instance.port, "XRANGE", "reports", event.token, event.token):
                    return event, instance
            return None

        return until(f"a report with a token above {after_token}", find, retry=UNAVAILABLE)

    def leading_holder(self) -> tuple[int, Instance]:
        """Makes the lock's holder the leader, so that one fault hits both roles. Returns it with its token."""
        event, holder = self.holder()
        quorate("cluster", "transfer", holder.number, "--url", holder.admin)
        return event.token, holder

    def verify(self) -> None:
        for member in self.members:
            member.wait_until_ready()
        until("an empty queue", lambda: call(self.members[0].port, "XLEN", "jobs") == 0, retry=UNAVAILABLE)
        for member in self.members:
            self.users.verify(member)
        tokens = [event.token for event, _ in self.acquisitions()]
        expect("the fencing tokens, in the order of their times", tokens, sorted(set(tokens)))


def requests(service: Service) -> None:
    first, second, _ = service.members
    session = first.request("/session", {"user": "ada"})
    expect("a new session on another instance", second.request("/session", session=session), "ada")
    expect("a request without a session", status_of(second, "/jobs"), 401)
    expect("an unknown session", status_of(second, "/jobs", session="unknown"), 401)
    expect("a job without a text", status_of(second, "/jobs", {"txt": "a"}, session), 422)
    until("the consumer group", lambda: call(first.port, "XINFO", "GROUPS", "jobs"), retry=UNAVAILABLE)
    with Client(first.port) as worker:
        add, take = "XADD jobs * user ada text abandoned", "XREADGROUP GROUP workers worker STREAMS jobs >"
        job, _ = worker.pipeline([["MULTI"], add.split(), take.split(), ["EXEC"]])[-1]
    results = until("an abandoned job to run", lambda: second.request("/jobs", session=session))
    expect("its result", results, {job.decode(): "ABANDONED"})


def kill(service: Service) -> None:
    with service.users.active(service.members):
        token, victim = service.leading_holder()
        victim.stop(signal.SIGKILL)
        service.users.wait_for_progress(service.others(victim))
        service.holder(token)
        victim.start()
        service.users.wait_for_progress([victim])


def wait_for_loss(instance: Instance, token: int) -> LockEvent:
    def find() -> LockEvent | None:
        return next((event for event in instance.lock_events() if event[1:] == ("stopped", token)), None)

    return until(f"{instance.name} to stop its reports", find)


def pause(service: Service) -> None:
    with service.users.active(service.members):
        token, victim = service.leading_holder()
        victim.pause()
        service.users.wait_for_progress(service.others(victim))
        service.holder(token)
        victim.resume()
        wait_for_loss(victim, token)
        service.users.wait_for_progress([victim])


def partition(service: Service) -> None:
    with service.users.active(service.members):
        token, victim = service.leading_holder()
        with victim.partitioned():
            service.users.wait_for_progress(service.others(victim))
            (acquisition, successor), loss = service.holder(token), wait_for_loss(victim, token)
            if loss.time >= acquisition.time:
                raise Failed(f"two instances held the lock: {acquisition} precedes {loss}")
            until(f"{victim.name} to fail its health check", lambda: not victim.is_ready())
            session = successor.request("/session", {"user": "grace"})
            expect("a new session behind the partition", status_of(victim, "/session", session=session), 503)
        service.users.wait_for_progress([victim])


def kill_all(service: Service) -> None:
    with service.users.active(service.members):
        acquisition, _ = service.holder()
        for member in service.members:
            member.stop(signal.SIGKILL)
        for member in service.members:
            member.start()
        service.users.wait_for_progress(service.members)
        service.holder(acquisition.token)


def replace(service: Service) -> None:
    new = Instance(service.servers, service.binary, 4)
    service.instances.append(new)
    with service.users.active(service.instances):
        token, old = service.leading_holder()
        quorate("cluster", "replace", old.number, new.number, "--wait", f"{TIMEOUT}s", "--url", new.admin)
        service.members = [*service.others(old), new]
        service.holder(token)
        old.stop()
        service.users.wait_for_progress(service.members)
    nodes = quorate("cluster", "status", "--url", new.admin)["nodes"].values()
    voters = sorted(node["number"] for node in nodes if node["voter"])
    expect("the voters", voters, [member.number for member in service.members])


def tools(service: Service) -> None:
    first, _, last = service.members

    def findings() -> set[str]:
        return {finding["id"] for finding in quorate("doctor", "--url", first.admin, statuses=(0, 1, 2))["findings"]}

    process = last.process
    last.stop()
    expect("the exit status after SIGTERM", process and process.returncode, 0)
    until("the doctor to report the stopped instance", lambda: "node-unreachable" in findings(), explain=findings)
    last.start()
    until("the doctor to find it again", lambda: "node-unreachable" not in findings(), explain=findings)
    service.holder()
    quorate("backup", "backup", "--url", first.admin)
    expect("the keys in the backup", quorate("verify", "backup")["keys"], call(first.port, "DBSIZE"))


def restore(service: Service) -> None:
    """All disks are lost, once the archive has the users' last write."""
    with service.users.active(service.members):
        token, leader = service.leading_holder()
    committed = http(f"http://{leader.admin}/v1/cluster")["committed"]
    archive = f"http://{leader.admin}/v1/archive"
    until("the upload", lambda: (archived := http(archive)["archived"]) and archived["index"] >= committed)
    for instance in service.instances:
        instance.stop(signal.SIGKILL)
        shutil.rmtree(instance.directory)
    service.members = service.instances[:3]
    for member in service.members:
        member.start()
    with service.users.active(service.members):
        service.holder(token)


def main() -> None:
    binary = pathlib.Path(sys.argv[1]).resolve()
    with Servers() as servers:
        os.chdir(servers.directory)
        os.makedirs("data/archive")
        servers.environment["NO_COLOR"] = "1"
        service = Service(servers, binary)
        service.verify()
        for scenario in (requests, kill, pause, partition, kill_all, replace, tools, restore):
            scenario(service)
            service.verify()
            counts = len(service.users.sessions), service.users.jobs_by_instance.total(), len(service.acquisitions())
            print("ok     {}: {} sessions, {} jobs and {} rising tokens".format(scenario.__name__, *counts), flush=True)


main()
