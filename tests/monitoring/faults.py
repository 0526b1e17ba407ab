"""Injects faults into real clusters, and checks what the doctor, the console and the alerts report.

Each case has a cluster and a thread of its own. The cases of a round share one Prometheus and one browser.
"""

import argparse
import concurrent.futures
import json
import sys
import time

import browser
import hosts
import remedies
from cases import FAULTS as COMMON_FAULTS
from harness import Failed, until
from loss_cases import FAULTS as LOSS_FAULTS
from prometheus import Prometheus

FAULTS = COMMON_FAULTS | LOSS_FAULTS
# More clusters and pages at once would saturate two CPUs.
ROUND_CASES_MAX = 8
# The time in which each source must fall silent after a repair.
CLEAR_TIMEOUT = 60
# A fault outlasts its `report_seconds` by this much, so that a symptom alert that must be suppressed can fire.
OVERTIME_SECONDS = 25
# The alerts that a restart of all nodes may fire, if it is slow.
OUTAGE_ALERTS = {"no-quorum", "no-leader", "no-fault-tolerance", "node-unreachable", "scrape-failing"}
# How long the silence must last after a repair.
SILENCE_SECONDS = 15
POLL_INTERVAL = 2
# Rendering in software is the largest CPU load of the suite.
VIEWPORT = {"width": 480, "height": 480}
EXIT_STATUSES = {"ok": 0, "warning": 1, "critical": 2}
SOURCES = {"doctor", "console", "alerts"}


class Case:
    """A cluster and its three sources of findings. The doctor and the console use node 1, and faults hit node 3."""

    def __init__(self, name, subnet):
        self.name, self.cluster = name, hosts.Cluster(subnet)
        self.observer, self.victim = self.cluster.observer, self.cluster.victim
        self.fault = FAULTS[name](self.cluster) if name in FAULTS else None
        self.standing = {(finding, self.victim.number) for finding in (self.fault.standing if self.fault else ())}
        self.prometheus = self.cluster_id = self.page = self.shown = self.report = None

    def read_console(self):
        """Runs on the browser's thread. A page that cannot reach its node does not count as silent."""
        health = self.page.locator("#health").get_attribute("data-status")
        shown = set(browser.findings(self.page)) if health in EXIT_STATUSES else {(f"status {health}", None)}
        self.shown = shown - self.standing

    def doctor(self):
        done = self.observer.cli("doctor", "--json")
        if done.returncode not in EXIT_STATUSES.values():
            raise Failed(f"quorate doctor exits with {done.returncode}: {done.stdout}{done.stderr}")
        self.report = json.loads(done.stdout)
        if done.returncode != EXIT_STATUSES[self.report["status"]]:
            raise Failed(f"quorate doctor exits with {done.returncode} for the status {self.report['status']}")
        return {(finding["id"], finding["node"]) for finding in self.report["findings"]} - self.standing

    def wait_until_settled(self):
        """Starting all clusters and pages at once saturates the CPUs, which can make links slow."""

        def is_silent():
            self.read_console()
            return not self.shown and not self.doctor()

        def findings():
            return f"the console shows {self.shown}, and the doctor {self.doctor()}"

        until(f"the findings of {self.name} to clear after the start", is_silent, explain=findings)

    def observe(self):
        return {"doctor": self.doctor(), "console": self.shown, "alerts": self.prometheus.alerts(self.cluster_id)}

    def watch(self, phase, seconds, allowed):
        """Yields the elapsed time and the findings of each source. Fails at a finding that is not allowed."""
        start = time.monotonic()
        while time.monotonic() - start < seconds:
            seen = self.observe()
            elapsed = time.monotonic() - start
            if wrong := {source: found - allowed for source, found in seen.items() if found - allowed}:
                raise Failed(f"{phase}, after {elapsed:.0f} s: unexpected {wrong}")
            if self.cluster.load.poll() is not None:
                raise Failed(f"{phase}: the load generator has exited")
            yield elapsed, seen
            time.sleep(POLL_INTERVAL)

    def expect_silence(self, phase, seconds):
        for _ in self.watch(phase, seconds, allowed=set()):
            pass

    def check_alert_history(self, allowed):
        """An alert may have fired between two polls."""
        if wrong := self.prometheus.alerts(self.cluster_id, ever=True) - allowed:
            raise Failed(f"unexpected alerts have fired: {wrong}")

    def follow_remedy(self) -> list[str]:
        """Runs the commands of the remedy, and returns them. The repair then does what it describes in words."""
        remedy = next(one["remedy"] for one in self.report["findings"] if one["id"] == self.fault.finding)
        commands = remedies.commands(remedy, self.fault.placeholders)
        for words in commands:
            self.fault.run_command(words)
        return [" ".join(words[:2]) for words in commands]

    def wait_out_outage(self, allowed: set[tuple[str, int | None]]) -> set[tuple[str, int | None]]:
        """Waits until the sources have seen the nodes return. Returns the alerts that the outage has fired."""

        def is_over() -> bool:
            seen = self.observe()
            # The page lags: until it shows the cause, it may not have shown the outage yet.
            return self.fault.cause in seen["console"] and all(found <= allowed for found in seen.values())

        until("the console to show the cause, and the findings of the outage to clear", is_over, explain=self.observe)
        return {alert for alert in self.prometheus.alerts(self.cluster_id, ever=True) if alert[0] in OUTAGE_ALERTS}

    def run_fault(self):
        fault, victim = self.fault, self.victim.number
        expected = {"doctor": fault.cause, "console": fault.cause, "alerts": fault.alert}
        allowed = {fault.cause, fault.alert} | fault.other_alerts
        allowed |= {(finding, None) for finding in fault.consequences}
        allowed |= {(finding, victim) for finding in fault.node_consequences}
        transients = {(finding, None) for finding in fault.transients}
        transients |= {(finding, node) for finding in fault.node_transients for node in (victim, fault.repaired_id)}
        self.expect_silence("before the fault", 30)

        fault.inject()
        outage = self.wait_out_outage(allowed) if fault.has_outage else set()
        reported = {}
        deadline = fault.report_seconds
        for elapsed, seen in self.watch("during the fault", deadline + OVERTIME_SECONDS, allowed | transients):
            missing = {source for source in SOURCES if expected[source] not in seen[source] or seen[source] - allowed}
            if missing and elapsed > deadline:
                raise Failed(f"after {elapsed:.0f} s, {missing} do not report {fault.cause}: {seen}")
            reported = {source: reported.get(source, elapsed) for source in SOURCES - missing}
            if fault.ends_by_itself and not missing:
                break
        if set(reported) != SOURCES or max(reported.values()) > deadline:
            raise Failed(f"{fault.cause} is reported late: {times(reported)}")

        followed = self.follow_remedy()
        fault.repair()
        silent = {}
        for elapsed, seen in self.watch("after the repair", CLEAR_TIMEOUT, allowed | transients):
            silent = {source: silent.get(source, elapsed) for source in SOURCES if not seen[source]}
            if set(silent) == SOURCES:
                break
        else:
            raise Failed(f"{CLEAR_TIMEOUT} s after the repair, these remain: {seen}")
        self.expect_silence("after the findings had cleared", SILENCE_SECONDS)
        self.check_alert_history(allowed | outage)
        return f"reported by {times(reported)}; followed {followed}; cleared by {times(silent)}"

    def run_healthy(self, seconds):
        # The dashboard has series for these two.
        self.observer.redis("CONFIG", "SET", "maxmemory", "1gb")
        self.observer.cli("cluster", "snapshot").check_returncode()
        self.expect_silence("under load", seconds)
        self.check_alert_history(allowed=set())
        commands = f'sum(quorate_commands_total and on (instance) quorate_node_info{{cluster_id="{self.cluster_id}"}})'
        if not self.prometheus.labels(f"{commands} > {seconds * 10}"):
            raise Failed("the cluster has served fewer than 10 commands per second")
        queries = self.prometheus.dashboard_queries(self.cluster_id)
        if empty := [(title, query) for title, query in queries if not self.prometheus.has_data(query)]:
            raise Failed(f"dashboard queries without data: {empty}")
        return f"silent for {seconds} s; all {len(queries)} dashboard queries return data"

    def run(self, healthy_seconds):
        """Returns whether the case has passed."""
        try:
            print(f"ok {self.name}: {self.run_fault() if self.fault else self.run_healthy(healthy_seconds)}")
        except Failed as error:
            lines = [f"FAILED {self.name}: {error}", f"the doctor's last report: {json.dumps(self.report)}"]
            for host in self.cluster.hosts:
                lines += [f"--- node {host.number}, the end of its log", *host.log.read_text().splitlines()[-10:]]
            print("\n".join(lines))
            return False
        return True


def times(by_source):
    return ", ".join(f"{source} in {seconds:.0f} s" for source, seconds in sorted(by_source.items()))


def parse_arguments():
    names = ["healthy", *FAULTS]
    parser = argparse.ArgumentParser(prog="tests/monitoring/run faults", description=__doc__)
    parser.add_argument("cases", nargs="*", metavar="CASE", help=f"default: all of {', '.join(names)}")
    parser.add_argument("--on", choices=["follower", "leader"], default="follower", help="the faulty node's role")
    parser.add_argument("--healthy-seconds", type=int, default=600)
    parser.add_argument("--healthy-rate", type=int, default=200, help="requests per second")
    arguments = parser.parse_args()
    if unknown := set(arguments.cases) - set(names):
        parser.error(f"unknown cases {sorted(unknown)}: expected some of {names}")
    arguments.cases = arguments.cases or names
    return arguments


def run_round(cases: list[Case], arguments: argparse.Namespace) -> bool:
    """Runs cases at the same time, and returns whether all have passed."""
    for case in cases:
        case.cluster.start()
    for case in cases:
        case.cluster.wait_until_led_by(case.victim if arguments.on == "leader" else case.observer)
        case.cluster.start_load(10 if case.fault else arguments.healthy_rate)

    with browser.Browser() as chromium, concurrent.futures.ThreadPoolExecutor(len(cases)) as threads:
        for case in cases:
            case.page = chromium.open(case.observer.url, hosts.READ_TOKEN.read_text(), viewport=VIEWPORT)
        for case in cases:
            case.wait_until_settled()
        prometheus = Prometheus([host for case in cases for host in case.cluster.hosts])
        for case in cases:
            case.prometheus, case.cluster_id = prometheus, prometheus.cluster_of(case.observer)
        running = {case: threads.submit(case.run, arguments.healthy_seconds) for case in cases}
        passed = []
        while running:
            concurrent.futures.wait(running.values(), POLL_INTERVAL, concurrent.futures.FIRST_COMPLETED)
            for case in list(running):
                if running[case].done():
                    passed.append(running.pop(case).result())
                    case.page.context.close()
                    case.cluster.stop()
                else:
                    case.read_console()
        if chromium.errors:
            raise Failed(f"errors in the console: {chromium.errors}")

    prometheus.check_rules_evaluate()
    if strays := prometheus.alerts(cluster_id="", ever=True):
        raise Failed(f"alerts that name no cluster: {strays}")
    prometheus.stop()
    return all(passed)


def main():
    arguments = parse_arguments()
    hosts.prepare()
    numbered = list(enumerate(arguments.cases, 1))
    rounds = [numbered[start : start + ROUND_CASES_MAX] for start in range(0, len(numbered), ROUND_CASES_MAX)]
    passed = [run_round([Case(name, subnet) for subnet, name in one], arguments) for one in rounds]
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
