"""Writes docs/results.md from the record and `results.template.md`, and copies its summary to the README.

Invariant: only results for the current sources appear, and kept ones, which the overview lists with their commit.
A step that has neither is named.

Between double braces, the template has one of these:

    STEP ~ PATTERN  the step's command, and the parts of its output that the regular expression matches
    FUNCTION        the text that a method of `Results` returns
"""

import collections
import pathlib
import re
from collections.abc import Iterator

from plan import ROOT, Plan
from record import MISSING, OUTDATED, PASSED, Entry, Record
from sources import PAGE, README, SUMMARY

TEMPLATE = pathlib.Path(__file__).with_name("results.template.md")
PLACEHOLDER = re.compile(r"\{\{ (.*?)(?: ~ (.*?))? \}\}")
# All suites have these, so the page leaves them out of the commands.
COMMON_VARIABLES = re.compile(r"\b(CARGO_INCREMENTAL|CARGO_TERM_COLOR|QUORATE|QUORATE_FUZZ)=\S+ ")
# The summary's title for some rows of the local benchmark.
HEADLINES = {
    "SET with 200 connections": "`SET` throughput, 200 connections",
    "GET with 200 connections": "`GET` throughput, 200 connections",
    "50 BullMQ jobs at a time": "BullMQ throughput, producers wait for their jobs",
    "BullMQ backlog": "BullMQ throughput, with a backlog",
    "SET with 1 connection": "`SET` latency, 1 connection (lower is better)",
    "application's GET": "`GET` latency on a follower (lower is better)",
}

STALE = (MISSING, OUTDATED)
NO_RESULT = "no current result"
KEPT = (
    "These results are from an earlier commit of this release. The binary has changed since, "
    "but not its crates `raft`, `storage`, `machine` and `engine`:"
)


class NoResult(Exception):
    """A step has not passed on the current sources. The message is for the page."""


class Results:
    """The current results, as Markdown."""

    def __init__(self, plan: Plan, record: Record) -> None:
        self.states = {name: record.state(name) for name in plan.checks}
        self.entries = {name: record.entries[name] for name, state in self.states.items() if state not in STALE}
        self.kept = {name: entry.commit for name, entry in self.entries.items() if record.is_kept(name)}
        machines = dict.fromkeys(entry.machine for entry in self.entries.values())
        self.machines = {machine: number for number, machine in enumerate(machines, 1)}

    def page(self, template: str) -> str:
        def fill(placeholder: re.Match[str]) -> str:
            name, pattern = placeholder.groups()
            try:
                return self.quote(name, pattern) if pattern else str(getattr(self, name)())
            except NoResult as reason:
                return str(reason)

        return PLACEHOLDER.sub(fill, template)

    def passed(self, name: str) -> Entry:
        if name not in self.states:
            raise SystemExit(f"{TEMPLATE.name} cites '{name}': expected a step of .ci/run --list")
        if self.states[name] != PASSED:
            raise NoResult(f"*No current result: {name}.*")
        return self.entries[name]

    def find(self, name: str, pattern: str) -> list[str]:
        """The matches in a step's output. `^` and `$` match at each line."""
        if found := re.findall(pattern, "\n".join(self.passed(name).summary), re.MULTILINE):
            return found
        raise SystemExit(f"the output of '{name}' does not match {pattern!r}: correct {TEMPLATE.name} or the step")

    def group(self, prefix: str) -> list[str]:
        return [name for name in self.states if name.startswith(prefix)]

    def quote(self, name: str, pattern: str) -> str:
        lines = "\n".join(self.find(name, pattern)).splitlines()
        return "\n\n".join([f"{method(self.entries[name])}:", *paragraphs(lines)])

    def overview(self) -> str:
        counts = collections.Counter(f"with {NO_RESULT}" if state in STALE else state for state in self.states.values())
        text = (
            f"Of {len(self.states)} checks: {', '.join(f'{count} {state}' for state, count in counts.most_common())}."
        )
        text += "\n" + "".join(f"\n- Machine {number}: {machine}" for machine, number in self.machines.items())
        if self.kept:
            text += f"\n\n{KEPT}\n" + "".join(f"\n- {name}, at `{commit[:8]}`" for name, commit in self.kept.items())
        return text

    def not_run(self) -> str:
        lines = [f"- {line} (“{name}”)" for name, entry in self.entries.items() for line in entry.not_run]
        return "\n".join(lines) or "- nothing so far"

    def ratios(self) -> str:
        rows = ["| workload | defaults | `acknowledge = memory`, lease reads |", "|---|---:|---:|"]
        for workload, title in HEADLINES.items():
            (row,) = self.find("benchmark: HA Redis, local", rf"^\| {workload}, .*")
            rows.append(f"| {title} | {' | '.join(re.findall(r'[0-9.]+×', row))} |")
        return "\n".join(rows)

    def safe_redis(self) -> str:
        name = "benchmark: other Redis setups"
        row = self.find(name, r"^Throughput of 'Quorate',.*(?:\n\|.*)*?\n\| SET, 50 connections (.*)")[0]
        _, usual, safe, *_ = re.findall(r"\| (\S+) \(", row)
        return (
            "The table's `SET` and `GET` clients run on the leader's host, except in the last row. "
            f"With 50 connections to a follower, the defaults have {usual} times the `SET` throughput of HA Redis, "
            f"and {safe} times that of HA Redis with `appendfsync always` and `WAIT 1`."
        )

    def durable_write(self) -> str:
        name = "benchmark: single durable write"
        ours, etcd = (self.find(name, rf"^\| 1 ms per write \| {row} .*\| (\S+)×")[0] for row in ("Quorate", "etcd"))
        (version,) = self.find(name, r"with etcd (\S+)\.$")
        return (
            "On ext4 with a journal and an emulated disk that takes 1 ms per write, a single durable write takes "
            f"{ours} times the physical limit of one round trip and one fsync. In etcd {version} it takes {etcd} times "
            "that limit."
        )

    def pauses(self) -> str:
        killed, silent = (self.find(f"benchmark: {how} leader", r"^median (\S+) s")[0] for how in ("killed", "silent"))
        return (
            f"With the defaults, clients typically pause for {killed} s when the leader crashes, "
            f"and for {silent} s when its host stops responding."
        )

    def no_lost_write(self) -> str:
        crashes = int(self.find("a thousand leader crashes", r"^ok: (\d+) deaths")[-1])
        hours = self.group("an hour of faults")
        faults = sum(int(self.find(name, r"^ok: (\d+) faults")[0]) for name in hours)
        return (
            f"No write was lost in {crashes:,} leader crashes, nor in {len(hours)} hours with {faults:,} injected "
            "faults. The hour with `acknowledge = memory` never crashed all nodes at once."
        )

    def seeds(self) -> str:
        names = self.group("simulation: seeds ")
        totals = [self.find(name, r"^\d+ seeds, 0 failed: .*")[-1] for name in names]

        def total(unit: str) -> str:
            return f"{sum(float(re.findall(rf'([0-9.]+) {unit}', line)[0]) for line in totals):,.0f}"

        return (
            f"{method(self.entries[names[0]])}, and likewise for each range: "
            f"all {total('seeds')} seeds passed. They cover "
            f"{total('simulated hours')} simulated hours, {total('faults')} faults and {total('requests')} answered "
            f"requests, with {total('losses')} permitted losses in {total('at level memory')} runs at level `memory`."
        )

    def fuzzing(self) -> str:
        names = self.group("guided fuzzing: ")
        inputs = [int(self.find(name, r"^#(\d+)\s+DONE")[0]) for name in names]
        return (
            f"{method(self.entries[names[0]])}, and likewise for each parser: no failure in {len(names)} parsers, "
            f"with {min(inputs):,} to {max(inputs):,} inputs each."
        )

    def checks(self) -> str:
        rows = ["| check | result | seconds | machine | commit | command |", "|---|---|---:|---:|---|---|"]
        for name in self.states:
            cells = [NO_RESULT, "", "", "", ""]
            if entry := self.entries.get(name):
                result = entry.result + (f", after {len(entry.failures)} failed" if entry.failures else "")
                machine, commit = str(self.machines[entry.machine]), f"`{entry.commit[:8]}`"
                cells = [result, f"{entry.seconds:,}", machine, commit, command(entry).replace("|", r"\|")]
            rows.append(f"| {name} | {' | '.join(cells)} |")
        return "\n".join(rows)


def command(entry: Entry) -> str:
    return f"`{COMMON_VARIABLES.sub('', entry.command)}`"


def method(entry: Entry) -> str:
    return f"{command(entry)} at `{entry.commit[:8]}`"


def paragraphs(lines: list[str]) -> Iterator[str]:
    """Joins the rows of each table. Any other line is a paragraph."""
    block: list[str] = []
    for line, following in zip(lines, [*lines[1:], ""], strict=True):
        starts_table = re.match(r"\| ?---", following)
        if block and (starts_table or not (line.startswith("|") and block[0].startswith("|"))):
            yield "\n".join(block)
            block = []
        block.append(line.strip())
    yield "\n".join(block)


def readme_with_summary(readme: str, page: str) -> str:
    """The README, with the page's summary in place of its own."""
    (summary,) = SUMMARY.findall(page)
    updated, count = SUMMARY.subn(lambda _: summary, readme)
    if count != 1:
        raise SystemExit(f"{README} has {count} generated summaries: expected one, marked as in {PAGE}")
    return updated


def write_results(plan: Plan, record: Record) -> None:
    page = Results(plan, record).page(TEMPLATE.read_text())
    (ROOT / PAGE).write_text(page)
    (ROOT / README).write_text(readme_with_summary((ROOT / README).read_text(), page))
