"""The results of the shapes, the targets that they are held to, and the report."""

import itertools
import statistics
from collections.abc import Iterator
from dataclasses import dataclass, field

from accepted import ACCEPTED_RATIOS
from servers import rounded, table

# No shape that takes more than `CLIFF_MICROS` per call may exceed `CLIFF_RATIO`.
CLIFF_MICROS, CLIFF_RATIO = 5, 5
# This share of the shapes must stay within this ratio at every size.
USUAL_SHARE, USUAL_RATIO = 0.95, 3
# From one size to the next, a time may grow this much more than the reference's. Noise, caches and deeper trees stay
# below it, and a linear cost where Redis has a constant one approaches 10.
GROWTH_TOLERANCE = 2


@dataclass
class Result:
    name: str
    # By size: the pairs of consecutive samples, as CPU time per call in µs.
    pairs: dict[int, list[tuple[float, float]]] = field(default_factory=dict)
    # By size: the pair with the median ratio. A shared CPU changes its speed, so only a pair's samples are comparable.
    ours: dict[int, float] = field(default_factory=dict)
    theirs: dict[int, float] = field(default_factory=dict)

    def add(self, n: int, ours: float, theirs: float) -> None:
        pairs = self.pairs.setdefault(n, [])
        pairs.append((ours, theirs))
        pairs.sort(key=lambda pair: pair[0] / pair[1])
        self.ours[n], self.theirs[n] = pairs[len(pairs) // 2]

    def ratio(self, n: int) -> float:
        return self.ours[n] / self.theirs[n]

    def worst_ratio(self) -> float:
        return max(map(self.ratio, self.ours))

    def is_cliff(self) -> bool:
        return any(micros > CLIFF_MICROS and self.ratio(n) > CLIFF_RATIO for n, micros in self.ours.items())

    def grows_faster(self) -> bool:
        """A reference that gets faster with size, by changing its encoding, counts as constant."""
        return any(
            self.ours[large] / self.ours[small] > GROWTH_TOLERANCE * max(1, self.theirs[large] / self.theirs[small])
            for small, large in itertools.pairwise(self.ours)
        )

    def is_outlier(self) -> bool:
        return self.worst_ratio() > USUAL_RATIO or self.grows_faster()

    def row(self) -> list[str]:
        columns = (self.ours.values(), self.theirs.values(), map(self.ratio, self.ours))
        sizes = " / ".join(f"{n:,}" for n in self.ours)
        return [self.name, sizes, *(" / ".join(map(rounded, column)) for column in columns)]


def new_misses(results: list[Result]) -> Iterator[str]:
    """Holds each accepted miss to its own limit, and the other shapes to the targets."""
    for each in results:
        found = f"{each.name}: {rounded(each.worst_ratio())} times the reference"
        if limit := ACCEPTED_RATIOS.get(each.name):
            if each.worst_ratio() > limit:
                yield f"{found}, but at most {limit} is accepted"
        # Below the usual ratio, faster growth comes from noise, or from a lead at the smaller size.
        elif each.is_cliff() or (each.grows_faster() and each.ratio(max(each.ours)) > USUAL_RATIO):
            yield f"{found}, which is a new miss"
    others = [each for each in results if each.name not in ACCEPTED_RATIOS]
    usual = sum(each.worst_ratio() <= USUAL_RATIO for each in others)
    if usual < USUAL_SHARE * len(others):
        yield f"{usual} of {len(others)} unlisted shapes are within {USUAL_RATIO} times: expected {USUAL_SHARE:.0%}"


def section(title: str, results: list[Result]) -> str:
    head = ["shape", "n", "Quorate, µs", "reference, µs", "ratio"]
    return f"## {title}\n\n{table(head, [each.row() for each in results]) if results else 'None.'}"


def report(results: list[Result], lists_all: bool) -> str:
    ranked = sorted(results, key=Result.worst_ratio, reverse=True)
    cliffs = [each for each in ranked if each.is_cliff()]
    unusual = [each for each in ranked if each.worst_ratio() > USUAL_RATIO]
    growing = [each for each in ranked if each.grows_faster()]
    share = 1 - len(unusual) / len(results)
    cliff = f"above {CLIFF_MICROS} µs and {CLIFF_RATIO} times the reference"
    targets = [
        (f"shapes {cliff}", "0", str(len(cliffs)), not cliffs),
        (f"shapes within {USUAL_RATIO} times", f"{USUAL_SHARE:.0%}", f"{share:.1%}", share >= USUAL_SHARE),
        ("shapes that grow faster", "0", str(len(growing)), not growing),
    ]
    median = statistics.median(each.ratio(n) for each in results for n in each.ours)
    parts = [
        *([section("All shapes", results)] if lists_all else []),
        section(f"Shapes {cliff}", cliffs),
        section(f"Other shapes above {USUAL_RATIO} times", [each for each in unusual if not each.is_cliff()]),
        section("Shapes that grow faster than in the reference", growing),
        f"## Summary\n\nThe median ratio of {len(results)} shapes, over all their sizes, is {rounded(median)}.",
        table(["", "target", "found", ""], [[*cells, "met" if is_met else "missed"] for *cells, is_met in targets]),
    ]
    return "\n\n".join(parts)
