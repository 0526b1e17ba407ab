"""Compares the binary under test with released ones. See ../README.md."""

import argparse
import os
import pathlib
import subprocess
import sys
from collections.abc import Callable, Iterator

import commands
import configuration
import operations
import scripts
from differences import Difference, Reason, differences, load_reasons
from harness import QUORATE
from nodes import Probe

HERE = pathlib.Path(__file__).parent
RELEASES = sorted(path.parent.name for path in HERE.parent.glob("*/version.json"))
PARTS: dict[str, Callable[[pathlib.Path, pathlib.Path], Iterator[Probe]]] = {
    "commands": commands.probes,
    "scripts": scripts.probes,
    "operations": operations.probes,
    "configuration": configuration.probes,
}
# The differences between 0.2.0 and 0.3.0 that users found, and whether they have a reason.
KNOWN_IN_0_3_0 = {
    "script: order of pairs": False,
    "script: order of next": False,
    "script: powers of ten": False,
    "budget: ipairs": False,
    "budget: string.format": False,
    "budget: XPENDING IDLE": False,
    "http: POST /v1/backups?_=1/status": False,
    'http: PUT /v1/nodes/3/drain {"reason": "kernel update"}/status': False,
    "mode: rdb-file": False,
    "script: zero byte in a pattern": True,
    "as another user, without a quorum: cluster snapshot 1/exit": True,
}


def binary_of(version: str) -> pathlib.Path:
    built = subprocess.run([HERE.parent / "build", version], stdout=subprocess.PIPE, text=True, check=True)
    return pathlib.Path(built.stdout.strip())


def compare(
    version: str, subject: pathlib.Path, parts: list[str], reasons: list[Reason]
) -> dict[Difference, Reason | None]:
    """Returns each difference with its reason."""
    release, found, count = binary_of(version), {}, 0
    for part in parts:
        for name, old, new in PARTS[part](release, subject):
            count += 1
            for difference in differences(name, old, new):
                found[difference] = next((reason for reason in reasons if reason.explains(version, difference)), None)
    unexplained = list(found.values()).count(None)
    print(f"{version}: {count} probes, {len(found)} differences, {unexplained} without a reason", flush=True)
    return found


def self_test(reasons: list[Reason]) -> int:
    found = compare("0.2.0", binary_of("0.3.0"), ["scripts", "operations"], reasons)
    has_reason = {difference.name: reason is not None for difference, reason in found.items()}
    missed = [name for name, expected in KNOWN_IN_0_3_0.items() if has_reason.get(name) != expected]
    for name in KNOWN_IN_0_3_0:
        print("MISSED" if name in missed else "found ", name)
    return 1 if missed else 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--part", action="append", choices=PARTS, help="run only this part of the corpus")
    parser.add_argument("--verbose", action="store_true", help="also print the differences that have a reason")
    parser.add_argument("--self-test", action="store_true", help="check that the known breaks of 0.3.0 are found")
    parser.add_argument("--build-only", action="store_true", help="only build the released binaries")
    parser.add_argument("versions", nargs="*")
    args = parser.parse_args()
    versions = ["0.2.0", "0.3.0"] if args.self_test else args.versions or RELEASES
    if args.build_only:
        for version in versions:
            binary_of(version)
        return 0
    # As for a backup job that reads the node's files through their group.
    os.umask(0o027)
    reasons = load_reasons(HERE / "reasons.toml")
    if args.self_test:
        return self_test(reasons)
    failures = 0
    for version in versions:
        found = compare(version, QUORATE, args.part or list(PARTS), reasons)
        for difference, reason in found.items():
            if not reason or args.verbose:
                print(f"  {reason.kind if reason else 'UNEXPLAINED'}: {difference}")
        stale = [reason for reason in reasons if version in reason.releases and reason not in found.values()]
        for reason in stale if not args.part else []:
            print(f"  UNUSED reason: {reason.why}")
            failures += 1
        failures += list(found.values()).count(None)
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
