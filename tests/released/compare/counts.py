"""Compares the results of mixed scenarios, which have counts besides their classes.

Only classes can differ, so that repeated runs can agree. The counts are printed with a difference.
"""

import functools
from collections.abc import Iterator
from typing import Any

from checks import Probe, pair_by_name

# The key of a result's counts.
COUNTS = "counts"
BEHIND = "requests waited behind"
# A write may wait behind one group, even if the release commits such requests one at a time.
GROUP_REQUESTS = 1024
# A job records its progress only after each step.
BEHIND_MARGIN = 100


def pair(old: dict[str, Any], new: dict[str, Any]) -> Iterator[Probe]:
    """Waiting behind fewer requests is no difference."""
    for name, *results in pair_by_name(old, new):
        old_counts, new_counts = (result[COUNTS] for result in results)
        before, after = ({key: value for key, value in result.items() if key != COUNTS} for result in results)
        if BEHIND in old_counts and BEHIND in new_counts:
            is_more = new_counts[BEHIND] > max(old_counts[BEHIND], GROUP_REQUESTS) + BEHIND_MARGIN
            before[BEHIND], after[BEHIND] = "as the release", "far more" if is_more else "as the release"
        if before != after:
            print_once(f"  {name}: {new_counts}, and {old_counts} on the release")
        yield name, before, after


@functools.cache
def print_once(line: str) -> None:
    """The same results are paired again for each reason that they check."""
    print(line, flush=True)
