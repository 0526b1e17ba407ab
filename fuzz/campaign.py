"""campaign.py SECONDS PARSER…: fuzzes the parsers in turns, each for as long as its coverage grows.

The corpus carries a parser's progress from one turn to the next. The first parser that fails ends the run.
"""

import dataclasses
import os
import pathlib
import re
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

TURN_SECONDS = 30
# A parser is finished after this many turns in a row without new coverage.
IDLE_TURNS_MAX = 2
# Fuzzes a parser for one turn, and returns the number of inputs and the covered edges.
Turn = Callable[[str], tuple[int, int]]


@dataclasses.dataclass
class Progress:
    turns: int = 0
    inputs: int = 0
    edges: int = 0
    idle_turns: int = 0

    @property
    def is_gaining(self) -> bool:
        return self.idle_turns < IDLE_TURNS_MAX

    def add(self, inputs: int, edges: int) -> None:
        self.idle_turns = 0 if edges > self.edges else self.idle_turns + 1
        self.turns, self.inputs, self.edges = self.turns + 1, self.inputs + inputs, max(self.edges, edges)


def campaign(parsers: list[str], turns: int, run_turn: Turn, workers: int) -> dict[str, Progress]:
    """Takes at most this many turns, but at least one for each parser."""
    progress, turns_left = {parser: Progress() for parser in parsers}, max(turns, len(parsers))
    with ThreadPoolExecutor(workers) as pool:
        while due := [parser for parser in parsers if progress[parser].is_gaining][:turns_left]:
            for parser, result in zip(due, pool.map(run_turn, due), strict=True):
                progress[parser].add(*result)
            turns_left -= len(due)
    return progress


def fuzz(parser: str) -> tuple[int, int]:
    command = [pathlib.Path(__file__).with_name("run"), parser, str(TURN_SECONDS)]
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    found = re.search(r"^#(\d+)\s+DONE +cov: (\d+)", done.stdout, re.MULTILINE)
    if done.returncode or not found:
        sys.exit(f"{done.stdout}\nerror: the parser {parser} has failed")
    return int(found[1]), int(found[2])


def main() -> None:
    if len(sys.argv) < 3 or not sys.argv[1].isdecimal():
        sys.exit(__doc__)
    workers = len(os.sched_getaffinity(0))
    for parser, own in campaign(sys.argv[2:], int(sys.argv[1]) * workers // TURN_SECONDS, fuzz, workers).items():
        state = ", still gaining" if own.is_gaining else ""
        print(f"{parser}: {own.inputs} inputs in {own.turns * TURN_SECONDS} s, {own.edges} edges{state}")


if __name__ == "__main__":
    main()
