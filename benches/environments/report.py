"""Renders the raw results of `run.py` as Markdown."""

import statistics
from typing import TypedDict

from servers import rounded, spread, table
from workloads import ENVIRONMENTS, POOL, SERVERS, SHARED, WORKLOADS

# One run: `rate` in ops/s, `p50` and `p99` in µs. Runs at level `memory` add `entries` and `memory_commits`.
# A run in which Celery missed a result adds `missed_results`.
Sample = dict[str, float]

QUANTITIES = {"rate": "ops/s", "p50": "p50 µs", "p99": "p99 µs"}


class Results(TypedDict):
    """The results of one environment. Each list of measurements has one element per round."""

    round_trip_us: list[float]
    fsync_us: list[float]
    # By workload and server.
    samples: dict[str, dict[str, list[Sample]]]
    warnings: list[str]


def cell(samples: dict[str, list[Sample]], server: str, baseline: str, quantity: str) -> str:
    """The baseline's median, or the ratio to it, with the range of the rounds."""
    if server not in samples:
        return "–"
    values = [sample[quantity] for sample in samples[server]]
    if server == baseline:
        return spread(values)
    return spread([ours / theirs[quantity] for ours, theirs in zip(values, samples[baseline], strict=True)], "×")


def sharing_rows(samples: dict[str, dict[str, list[Sample]]], servers: list[str]) -> list[list[str]]:
    """Each server's write latency on a shared connection, relative to its own on a pool in the same round."""
    rows = []
    for name, shared in samples.items():
        if name.endswith(SHARED) and (pool := samples.get(name.removesuffix(SHARED) + POOL)):
            cells = [cell({SHARED: shared[server], POOL: pool[server]}, SHARED, POOL, "p50") for server in servers]
            rows.append([f"{name} ÷ pool of the same server, p50", *cells])
    return rows


def total(results: Results, counter: str) -> float:
    return sum(sample[counter] for of in results["samples"].values() for sample in of.get("memory", []))


def section(name: str, results: Results, quantities: list[str]) -> str:
    samples = results["samples"]
    servers = [server for server in SERVERS if any(server in of for of in samples.values())]
    rows = [
        [f"{each.name}, {QUANTITIES[quantity]}", *(cell(of, server, servers[0], quantity) for server in servers)]
        for each in WORKLOADS
        if (of := samples.get(each.name))
        for quantity in quantities or [each.quantity]
    ]
    rows += sharing_rows(samples, servers)
    round_trip, fsync = (rounded(statistics.median(results[probe])) for probe in ("round_trip_us", "fsync_us"))
    facts = f"Measured: round trip {round_trip} µs, fsync {fsync} µs."
    if entries := total(results, "entries"):
        share = total(results, "memory_commits") / entries
        facts += f" At level `memory`, {share * 100:.0f} % of the log entries were committed from memory."
    warnings = [f"Warning: {warning}." for warning in dict.fromkeys(results["warnings"])]
    head = ["workload", *(SERVERS[server] for server in servers)]
    return "\n\n".join([f"### {ENVIRONMENTS[name].title}", facts, table(head, rows), *warnings])


def render(run: dict[str, Results], quantities: list[str]) -> str:
    """Without `quantities`, shows the one that matters for each workload."""
    legend = "Cells show the median and the range of the rounds. Ratios are relative to the first server."
    return "\n\n".join([legend, *(section(name, results, quantities) for name, results in run.items())])
