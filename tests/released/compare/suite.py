"""Compares the binary under test with released ones. See ../README.md."""

import argparse
import os
import pathlib
import signal
import sys

import self_test
from comparison import CHECKS, Comparison, binary_of, releases_needed, select, unexplained
from harness import QUORATE
from reasons import Reason, load_reasons

HERE = pathlib.Path(__file__).parent
RELEASES = sorted(path.parent.name for path in HERE.parent.glob("*/version.json"))
PARTS = sorted({name for check in CHECKS for name in (check.name, check.name.split("/")[0])})


def compare(version: str, parts: list[str] | None, reasons: list[Reason], is_verbose: bool) -> int:
    """Returns the number of failures."""
    if QUORATE == binary_of(version):
        # Nothing excuses a difference between a release and itself.
        reasons = []
    found = Comparison(version, QUORATE, reasons).run(select(parts or PARTS))
    for difference, (reason, objections) in found.items():
        if not reason or is_verbose:
            print(f"  {reason.kind if reason else 'UNEXPLAINED'}: {difference}", *objections, sep="\n      ")
    used = [verdict.reason for verdict in found.values()]
    stale = [reason for reason in reasons if not parts and version in reason.releases and reason not in used]
    for reason in stale:
        print(f"  UNUSED reason: {reason.why}")
    print(f"{version}: {len(found)} differences, {len(unexplained(found))} without a reason", flush=True)
    return len(unexplained(found)) + len(stale)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--part", action="append", choices=PARTS, metavar="PART", help=f"run only: {', '.join(PARTS)}")
    parser.add_argument("--verbose", action="store_true", help="also print the differences that have a reason")
    parser.add_argument("--self-test", action="store_true", help="check that the known breaks of releases are found")
    parser.add_argument("--build-only", action="store_true", help="only build the released binaries")
    parser.add_argument("versions", nargs="*")
    args = parser.parse_args()
    known = list(self_test.KNOWN) if args.self_test else RELEASES
    versions = args.versions or known
    if unknown := set(versions) - set(known):
        parser.error(f"invalid version {unknown.pop()}: expected one of {', '.join(known)}")
    reasons = load_reasons(HERE / "reasons.toml")
    if unknown := {reason.part for reason in reasons if reason.part} - set(PARTS):
        parser.error(f"invalid part {unknown.pop()} in reasons.toml: expected one of {', '.join(PARTS)}")
    if args.build_only:
        for version in versions:
            if args.self_test:
                needed = self_test.releases_of(version, reasons)
            else:
                needed = releases_needed(version, select(args.part or PARTS), reasons)
            for release in sorted(needed):
                binary_of(release)
        return 0
    # As for a backup job that reads the node's files through their group.
    os.umask(0o027)
    # The observers stop their servers when this process exits.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    if args.self_test:
        return self_test.run(versions, reasons)
    return 1 if sum(compare(version, args.part, reasons, args.verbose) for version in versions) else 0


if __name__ == "__main__":
    sys.exit(main())
