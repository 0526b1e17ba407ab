"""Compares the binary under test with the last release. See ../README.md."""

import argparse
import os
import pathlib
import signal
import sys

from comparison import CHECKS, Comparison, select, unexplained
from harness import QUORATE
from reasons import Reason, load_reasons

HERE = pathlib.Path(__file__).parent
PARTS = sorted({name for check in CHECKS for name in (check.name, check.name.split("/")[0])})


def compare(release: pathlib.Path, parts: list[str] | None, reasons: list[Reason], is_verbose: bool) -> int:
    """Returns the number of failures."""
    found = Comparison(release, QUORATE, reasons).run(select(parts or PARTS))
    for difference, (reason, objections) in found.items():
        if not reason or is_verbose:
            print(f"  {reason.kind if reason else 'UNEXPLAINED'}: {difference}", *objections, sep="\n      ")
    used = [verdict.reason for verdict in found.values()]
    stale = [reason for reason in reasons if not parts and reason not in used]
    for reason in stale:
        print(f"  UNUSED reason: {reason.why}")
    print(f"{len(found)} differences, {len(unexplained(found))} without a reason", flush=True)
    return len(unexplained(found)) + len(stale)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--part", action="append", choices=PARTS, metavar="PART", help=f"run only: {', '.join(PARTS)}")
    parser.add_argument("--verbose", action="store_true", help="also print the differences that have a reason")
    args = parser.parse_args()
    release = pathlib.Path(os.environ["RELEASED"]).resolve()
    # Nothing excuses a difference between a release and itself.
    reasons = [] if release == QUORATE else load_reasons(HERE / "reasons.toml")
    # As for a backup job that reads the node's files through their group.
    os.umask(0o027)
    # The observers stop their servers when this process exits.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    return 1 if compare(release, args.part, reasons, args.verbose) else 0


if __name__ == "__main__":
    sys.exit(main())
