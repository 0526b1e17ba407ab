"""The page on two sites, with its own commands, at a round trip of 40 ms, while a Sentinel client in each site writes.

At each durability level: a switchover and back, the loss of the first site, its return, the way back, a cut link with a
reversal, the loss of two hosts of three, and a move to the second site for good.
"""

import contextlib
import datetime
import itertools
import json
import pathlib
import re
import shlex
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator
from typing import Any

import reboots
from harness import until
from hosts import ENVIRONMENT, SECONDS, Failed, Host, Site, run
from pages import Block, Wrong

PAGE = "docs/two-sites.md"
FIRST, SECOND = ("a", "b", "c"), ("d", "e", "f")
# The hosts of the applications in the two sites.
NEAR, FAR = "here", "old"
ONE_WAY_SECONDS = 0.02
TESTS = pathlib.Path(__file__).resolve().parent.parent
CLAIM = TESTS.parent / "crates/commands/src/locks/hash.rs"
# A switchover may delay a round of two requests by this many seconds, on a machine that all hosts share.
PAUSE_MAX = 3


@contextlib.contextmanager
def link(folder: pathlib.Path) -> Iterator[None]:
    """Adds the second site's bridge, and a slow cable to the first one."""
    switch = folder / "slow"
    switch.touch()
    cable = [
        sys.executable,
        TESTS / "monitoring/delay_line.py",
        "wan-first",
        "wan-second",
        switch,
        str(ONE_WAY_SECONDS),
    ]
    with subprocess.Popen(cable) as process:
        try:
            until("the cable", lambda: "wan-second" in run("ip", "-brief", "link"))
            run("ip", "link", "add", "second", "up", "type", "bridge")
            run("ip", "link", "set", "wan-first", "master", "site", "up")
            run("ip", "link", "set", "wan-second", "master", "second", "up")
            yield
        finally:
            process.kill()


class Application:
    """A running `site_client.py`."""

    def __init__(self, host: Host, sentinels: Iterable[str], password: str) -> None:
        lock = re.search(r'const ACQUIRE: &str = "(.*?)";', CLAIM.read_text(), re.DOTALL)
        if not lock:
            raise Wrong(f"{CLAIM} has no script ACQUIRE")
        host.write("/root/client.py", (TESTS / "docs/site_client.py").read_text())
        words = [
            "/usr/bin/python3",
            "client.py",
            host.name,
            password,
            lock[1],
            *(f"{name}.example" for name in sentinels),
        ]
        self.log = host.folder / "rounds"
        with self.log.open("w") as log:
            self.process = subprocess.Popen(host.command(f"exec {shlex.join(words)}"), stdout=log, env=ENVIRONMENT)

    def rounds(self, since: float = 0) -> list[dict[str, Any]]:
        """The acknowledged rounds that began after a time."""
        rounds = map(json.loads, self.log.read_text().split("\n")[:-1])
        return [one for one in rounds if one["sent"] > since]

    def wait_for_writes(self) -> None:
        now = time.time()
        until("an application to write", lambda: len(self.rounds(now)) >= 10, SECONDS)


class Story:
    def __init__(self, site: Site, blocks: list[Block], level: str) -> None:
        self.site, self.blocks, self.here = site, blocks, site[NEAR]
        for name in (*FIRST, *SECOND, FAR):
            host = site[name]
            if name not in FIRST:
                run("ip", "link", "set", f"cable-{host.name}", "master", "second")
        init, install = self.text("Set up a standby site").splitlines()
        self.here.sh(f"{init} --sentinel-name main --archive {reboots.ARCHIVE}")
        for name in (*FIRST, *SECOND):
            self.here.sh(install.replace("a.example", f"{name}.example"))
        self.wait_until_healthy("a")
        site["a"].sh(f"quorate cluster set acknowledge {level}")
        password = self.here.path("/root/quorate-cluster/password").read_text().strip()
        self.near = Application(self.here, (*FIRST, *SECOND), password)
        self.far = Application(site[FAR], (*SECOND, *FIRST), password)
        # The keys that a plan or a rejoin has named as lost.
        self.given_up: set[str] = set()

    def text(self, section: str, position: int = 0) -> str:
        return [block for block in self.blocks if block.section == section][position].text.strip()

    def cli(self, name: str, command: str) -> str:
        return self.site[name].sh(f"{reboots.LOGIN}; redis-cli {command}")

    def status(self, name: str) -> Any:
        return json.loads(self.site[name].sh("quorate cluster status --json || true"))

    def wait_until_healthy(self, name: str, *excused: str) -> None:
        host = self.site[name]
        host.sh("until quorate health; do sleep 0.2; done")
        excused = (*excused, "peers-outdated", "frequent-elections", "write-loss")
        until(
            "a healthy cluster",
            lambda: not reboots.findings(host, excused),
            SECONDS,
            (),
            lambda: reboots.findings(host),
        )

    def check_writes(self, name: str) -> None:
        """Both applications write, and a host has every acknowledged key that was not given up."""
        for application in (self.near, self.far):
            application.wait_for_writes()
        keys = {one["key"] for application in (self.near, self.far) for one in application.rounds()}
        if lost := keys - self.given_up - set(self.cli(name, "KEYS '*'").split()):
            raise Failed(f"{len(lost)} acknowledged writes are lost, such as {min(lost)}")

    def check_tokens(self) -> None:
        for application in (self.near, self.far):
            tokens = [one["token"] for one in application.rounds()]
            if any(earlier >= later for earlier, later in itertools.pairwise(tokens)):
                raise Failed("a lock token has not risen")

    def set_link(self, state: str) -> None:
        run("ip", "link", "set", "wan-first", *(["master", "site"] if state == "up" else ["nomaster"]))

    def power_off(self, names: Iterable[str]) -> None:
        for name in names:
            run("ip", "link", "set", f"cable-{name}", "down")
        for name in names:
            self.site[name].end()

    def power_on(self, names: Iterable[str]) -> None:
        for name in names:
            run("ip", "link", "set", f"cable-{name}", "up")
            self.site[name].boot()

    def switch_over(self, command: str, standby: tuple[str, ...]) -> None:
        start = time.time()
        self.site["a"].sh(command)
        self.check_writes("a")
        status = self.status("a")
        hosts = {status["nodes"][str(node)]["addresses"]["peer"][0] for node in status["standby"]}
        voter = next(name for name in (*FIRST, *SECOND) if name not in standby)
        replicas = self.cli(voter, "-p 26379 --no-auth-warning SENTINEL replicas main")
        if hosts != set(standby) or any(f"{name}.example" in replicas for name in standby):
            raise Failed(f"expected the standby {standby}, hidden from Sentinel: {status} {replicas}")
        ends = [one["done"] for one in self.near.rounds(start - 1)]
        if (pause := max(later - earlier for earlier, later in itertools.pairwise(ends))) > PAUSE_MAX:
            raise Failed(f"the switchover has paused writes for {pause:.1f} s")
        print(f"  switchover: the longest round took {pause:.2f} s", flush=True)

    def take_over(self, name: str, command: str) -> float:
        """Returns the time after which the plan says that writes may be missing."""
        self.site[name].sh(f"until {command} --dry-run; do sleep 1; done")
        start = time.monotonic()
        said = self.site[name].sh(f"{command} --yes")
        print(f"  {command}: {time.monotonic() - start:.1f} s", flush=True)
        if not (missing := re.search(r"acknowledged after (\S+) may be missing", said)):
            raise Failed(f"the plan does not say what is lost: {said}")
        return datetime.datetime.fromisoformat(missing[1]).timestamp()

    def lose(self, lost: tuple[str, ...], survivor: str) -> None:
        self.power_off(lost)
        missing_after = self.take_over(survivor, self.text("Take over"))
        later = {one["key"] for app in (self.near, self.far) for one in app.rounds() if one["done"] >= missing_after}
        self.given_up |= later - set(self.cli(survivor, "KEYS '*'").split())
        self.check_writes(survivor)

    def wait_until_fenced(self, names: Iterable[str]) -> None:
        for name in names:
            self.site[name].sh("until { quorate doctor || true; } | grep node-fenced; do sleep 0.2; done")
            if self.cli(name, "SET lock old NX || true") == "OK":
                raise Failed(f"the fenced host {name} accepts a write")

    def rejoin(self, names: Iterable[str]) -> set[str]:
        """Returns the keys that the hosts have listed."""
        said = "".join(self.site[name].sh(f"{self.text('Go back')} --list --yes") for name in names)
        return set(re.findall(r'"(\S+)"', said))

    def switchovers(self) -> None:
        self.check_writes("d")
        if "promote" in self.site["a"].sh("quorate cluster status; quorate doctor || true"):
            raise Failed("the standby's promotion is advised")
        self.switch_over(self.text("Switch over"), FIRST)
        self.switch_over(self.text("Get three voters again"), SECOND)

    def loss_of_the_first_site(self) -> None:
        self.lose(FIRST, "e")
        self.power_on(FIRST)
        self.wait_until_fenced(FIRST)
        reboots.power_cycle(self.site[name] for name in FIRST)
        self.wait_until_fenced(FIRST)
        self.rejoin(FIRST)
        self.switch_over(self.text("Get three voters again"), SECOND)
        self.check_tokens()

    def cut_link(self) -> None:
        self.set_link("cut")
        until("the age of the standby", lambda: min(self.status("a")["copy_age_seconds"][node] for node in "456") >= 5)
        refusal = self.site["d"].sh(f"! {self.text('Take over')} --yes")
        if "may still be serving" not in refusal:
            raise Failed(f"a growing archive is overlooked: {refusal}")
        self.take_over("d", f"{self.text('Take over')} --without-archive")
        for application in (self.near, self.far):
            application.wait_for_writes()
        self.set_link("up")
        self.wait_until_fenced(FIRST)
        self.take_over("b", self.text("Reverse a mistaken take-over"))
        self.wait_until_fenced(SECOND)
        self.given_up |= self.rejoin(SECOND)
        self.check_writes("a")
        # The stranded values can be read.
        self.site["d"].sh("quorate recover /var/lib/quorate/aside-3 stranded && quorate verify stranded")

    def second_site_for_good(self) -> None:
        steps = self.here.sh(self.text("Stay in the second site"))
        for line in re.findall(r"^  (ssh .*)$", steps, re.MULTILINE):
            self.here.sh(line)
        self.check_writes("d")
        self.wait_until_healthy("d")
        if left := [one for one in reboots.findings(self.site["d"]) if one.startswith("peers-outdated")]:
            raise Failed(f"the directory does not describe the cluster: {left}")

    def loss_of_two_hosts(self) -> None:
        steps = self.here.sh(f"quorate init --remove {' '.join(f'{name}.example' for name in FIRST)}")
        for line in re.findall(r"^  (ssh .*)$", steps, re.MULTILINE):
            self.here.sh(line)
        self.lose(SECOND[:2], "f")
        # One of them returns with an empty disk.
        run("find", str(self.site["e"].path("/var/lib/quorate")), "-mindepth", "1", "-delete")
        self.power_on(SECOND[:2])
        self.wait_until_fenced("d")
        self.rejoin("d")
        self.site["e"].sh("until quorate health; do sleep 0.2; done")
        self.site["f"].sh(f"{self.text('Switch over')} --wait 60s")
        self.check_writes("e")

    def end(self) -> None:
        for application in (self.near, self.far):
            application.process.kill()
            application.process.wait()
        # It also ends the client on that host.
        self.site.discard(FAR)

    def reboot(self) -> None:
        reboots.check(self.site, SECOND, excused=["write-loss"])
        # Of all the clusters in the archive, a reader picks the last successor.
        self.site["d"].sh(f"quorate verify {reboots.ARCHIVE}")


def tell(site: Site, blocks: list[Block], levels: list[str]) -> bool:
    with link(site.folder):
        for level in levels:
            site.clear()
            story, steps = Story(site, blocks, level), (Story.switchovers, Story.loss_of_the_first_site, Story.cut_link)
            for step in (*steps, Story.second_site_for_good, Story.loss_of_two_hosts, Story.end, Story.reboot):
                start, name = time.monotonic(), f"level {level}: {step.__name__.replace('_', ' ')}"
                try:
                    step(story)
                except Failed as error:
                    print(f"FAILED {name}: {error}\nthe logs of the hosts are in {site.logs}", flush=True)
                    site.clear()
                    return False
                print(f"ok {name} ({time.monotonic() - start:.1f} s)", flush=True)
    site.clear()
    return True
