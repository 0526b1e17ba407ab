"""The rule that compares a cell with Redis', and the table of all cells.

A cell is an application during a fault. Its gap is its longest time without progress, from the start of the fault until
the site has recovered. The gap is infinite if the application never resumes.
"""

import dataclasses
import itertools
import math
from collections.abc import Iterator

from applications import NODE_MONITOR, ROWS, Row
from hosts import DOWN_AFTER
from scenarios import Scenario

HOLD_MAX = 10
# For a busy machine, the libraries' backoffs and the witness' interval.
NOISE_ALLOWANCE = 5
# A gap of this share of a fault means no progress during it. Work in flight can still finish at its start.
STALLED_SHARE = 0.8


@dataclasses.dataclass
class Outcome:
    """The result of a trial. The keys are the labels of rows."""

    problems: list[str] = dataclasses.field(default_factory=list)
    # Why an application was not served: during the fault for a cause, and during its gap for a column.
    reasons: dict[str, str] = dataclasses.field(default_factory=dict)
    gaps: dict[str, float] = dataclasses.field(default_factory=dict)
    # See `Site.overrun`. The limits grow by it, because Redis had a shorter fault.
    overrun: float = 0


def longest_gap(progress: list[float], start: float, end: float) -> tuple[float, float]:
    """The start and the end of the longest gap that begins between `start` and `end`."""
    times = [start, *progress, math.inf]
    return max((gap for gap in itertools.pairwise(times) if gap[0] <= end), key=lambda gap: gap[1] - gap[0])


def limit(scenario: Scenario, row: Row, outcome: Outcome, redis: Outcome) -> float:
    """The longest gap that passes. If it is infinite, the application only has to resume after the fault."""
    redis_gap = redis.gaps[str(row)]
    if scenario.is_partition:
        # Redis keeps its clients on a partitioned master. A node must release them, so a failover is the baseline.
        # The library then reacts as it does to a crash.
        redis_gap = min(redis_gap, DOWN_AFTER) + row.futile_retries
    elif scenario.duration and redis_gap >= STALLED_SHARE * scenario.duration:
        return math.inf
    elif not scenario.can_serve and row != NODE_MONITOR:
        # A Redis master without replicas still serves reads, which a node without a quorum must not.
        return math.inf
    return redis_gap + HOLD_MAX + NOISE_ALLOWANCE + outcome.overrun


def passes(scenario: Scenario, row: Row, outcome: Outcome, redis: Outcome) -> bool:
    gap = outcome.gaps[str(row)]
    return math.isfinite(gap) and gap <= limit(scenario, row, outcome, redis)


def seconds(gap: float | None) -> str:
    return "?" if gap is None else f"{gap:.0f}" if math.isfinite(gap) else "never"


def failed_cells(scenario: Scenario, outcome: Outcome, redis: Outcome) -> Iterator[str]:
    if not redis.gaps:
        yield "Redis has no results to compare with"
    for row in ROWS if outcome.gaps and redis.gaps else ():
        if not passes(scenario, row, outcome, redis):
            gap = outcome.gaps[str(row)]
            excess = f"has a gap of {gap:.1f} s, expected at most {limit(scenario, row, outcome, redis):.1f} s"
            yield f"{row} {excess if math.isfinite(gap) else 'never resumes'}: {outcome.reasons[str(row)]}"


def table(roles: str, columns: list[tuple[Scenario, Outcome, Outcome]]) -> str:
    """Each column has the outcomes of Quorate and of Redis."""

    def cell(row: Row, scenario: Scenario, outcome: Outcome, redis: Outcome) -> str:
        mark = "!" if outcome.gaps and redis.gaps and not passes(scenario, row, outcome, redis) else ""
        return f"{mark}{seconds(outcome.gaps.get(str(row)))}/{seconds(redis.gaps.get(str(row)))}"

    lines = [["", *(scenario.name for scenario, _, _ in columns)]]
    lines += [[str(row), *(cell(row, *column) for column in columns)] for row in ROWS]
    widths = [max(map(len, cells)) for cells in zip(*lines, strict=True)]
    text = ["  ".join([label.ljust(widths[0]), *map(str.rjust, cells, widths[1:])]) for label, *cells in lines]
    heading = f"roles = {roles}: the longest gap without progress in seconds, Quorate/Redis; ! marks a failure"
    return "\n".join([heading, *text])
