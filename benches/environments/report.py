"""Renders the raw results of `run.py` as Markdown."""

import statistics
from dataclasses import dataclass
from typing import TypedDict

from conditions import ENVIRONMENTS
from servers import table
from workloads import EVERYWHERE, FOLLOWER_GET, FOLLOWER_SET, REMOTE_SET, SERVERS, sets

# One run: `rate` in ops/s, `p50` and `p99` in µs. Runs at level `memory` add `entries` and `memory_commits`.
Sample = dict[str, float]


class Results(TypedDict):
    """The results of one environment. Each list of measurements has one element per round."""

    round_trip_us: list[float]
    fsync_us: list[float]
    # By workload and server.
    samples: dict[str, dict[str, list[Sample]]]
    warnings: list[str]


@dataclass
class Target:
    environment: str
    workload: str
    server: str
    # A `rate` must reach the limit, and a latency must not exceed it.
    quantity: str
    limit: float
    # The same server's workload to compare with, in place of HA Redis.
    baseline: str | None = None


TARGETS = [
    Target("slow-disk", sets(1), "memory", "p50", 4),
    Target("slow-disk", sets(50), "memory", "rate", 0.6),
    Target("slow-disk", sets(200), "memory", "rate", 0.8),
    *(Target("three-zones", workload, "memory", "p50", 2.5) for workload in (REMOTE_SET, FOLLOWER_SET)),
    *(Target("three-zones", sets(writers), "disk", "p50", 1.5, sets(1)) for writers in (2, 4, 8)),
    *(Target(environment, FOLLOWER_GET, "memory", "p50", 1.3) for environment in EVERYWHERE),
]


def ratios(samples: list[Sample], baseline: list[Sample], quantity: str) -> list[float]:
    return [ours[quantity] / theirs[quantity] for ours, theirs in zip(samples, baseline, strict=True)]


def cell(samples: list[Sample]) -> str:
    rate, p50, p99 = (statistics.median(sample[name] for sample in samples) for name in ("rate", "p50", "p99"))
    return f"{rate:,.0f} ({p50:,.0f}; {p99:,.0f})"


def ratio_cell(samples: list[Sample], baseline: list[Sample]) -> str:
    rate, p50, p99 = (statistics.median(ratios(samples, baseline, name)) for name in ("rate", "p50", "p99"))
    return f"{rate:.2f} ({p50:.2f}; {p99:.2f})"


def total(results: Results, counter: str) -> float:
    return sum(sample[counter] for of in results["samples"].values() for sample in of.get("memory", []))


def section(name: str, results: Results) -> str:
    samples = results["samples"]
    servers = [server for server in SERVERS if any(server in of for of in samples.values())]
    pairs = [pair for pair in (("disk", "redis"), ("memory", "redis"), ("disk", "before")) if set(pair) <= set(servers)]
    head = ["workload", *map(SERVERS.get, servers), *(f"{SERVERS[ours]} ÷ {SERVERS[theirs]}" for ours, theirs in pairs)]
    rows = [
        [
            workload,
            *(cell(of[server]) if server in of else "–" for server in servers),
            *(ratio_cell(of[ours], of[theirs]) if {ours, theirs} <= set(of) else "–" for ours, theirs in pairs),
        ]
        for workload, of in samples.items()
    ]
    round_trip, fsync = (statistics.median(results[probe]) for probe in ("round_trip_us", "fsync_us"))
    facts = f"Measured: round trip {round_trip:,.0f} µs, fsync {fsync:,.0f} µs."
    if entries := total(results, "entries"):
        share = total(results, "memory_commits") / entries
        facts += f" At level `memory`, {share * 100:.0f} % of the log entries were committed from memory."
    warnings = [f"Warning: {warning}." for warning in dict.fromkeys(results["warnings"])]
    return "\n\n".join([f"### {ENVIRONMENTS[name].title}", facts, table(head, rows), *warnings])


def target_row(target: Target, results: Results) -> list[str] | None:
    """None if the run did not measure the target."""
    ours = results["samples"].get(target.workload, {}).get(target.server)
    theirs = results["samples"].get(target.baseline or target.workload, {})
    baseline = theirs.get(target.server if target.baseline else "redis")
    if not ours or not baseline:
        return None
    found = ratios(ours, baseline, target.quantity)
    median = statistics.median(found)
    is_rate = target.quantity == "rate"
    bound = "throughput at least" if is_rate else f"{target.quantity} at most"
    return [
        target.workload,
        ENVIRONMENTS[target.environment].title.lower(),
        SERVERS[target.server],
        f"{bound} {target.limit:g} × that of {'one writer' if target.baseline else SERVERS['redis']}",
        f"{median:.2f} ({min(found):.2f} to {max(found):.2f})",
        "yes" if (median >= target.limit if is_rate else median <= target.limit) else "no",
    ]


def render(run: dict[str, Results]) -> str:
    parts = ["Cells show ops/s (p50; p99 in µs), or the ratios of these three. All are medians of the rounds."]
    parts += [section(name, results) for name, results in run.items()]
    rows = [row for each in TARGETS if each.environment in run and (row := target_row(each, run[each.environment]))]
    if rows:
        head = ["workload", "environment", "configuration", "target", "ratio (range of the rounds)", "met"]
        parts += ["### Targets", table(head, rows)]
    return "\n\n".join(parts)
