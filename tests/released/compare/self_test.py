"""Checks that the suite finds the breaks that users have found in releases, and that it rejects false reasons."""

from typing import NamedTuple

from comparison import Comparison, binary_of, releases_needed, select
from differences import ABSENT, result_at
from reasons import Reason


class Known(NamedTuple):
    """The differences between two releases, and whether they have a reason."""

    before: str
    parts: list[str]
    has_reason: dict[str, bool]
    # Each claims one of the breaks, and the evidence must contradict it.
    false_reasons: list[Reason]
    # The parts and probes of bugs that both releases have, so that only Redis shows them.
    unlike_redis: tuple[tuple[str, str], ...] = ()


APPENDED = "script: items appended during pairs"
STALE = "with tracking, sent after a write: scripts/invalidation"
REJECTED = "at a memory limit, during a script: large reads before a write/errors"
KNOWN = {
    "0.3.0": Known(
        "0.2.0",
        ["scripts", "operations"],
        {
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
        },
        [
            Reason("corrected", "Redis has a third result.", ["0.2.0"], "script: order of pairs"),
            Reason("corrected", "Redis has a result.", ["0.2.0"], "script: order of next", ".*", no_redis="It has."),
            Reason("corrected", "Redis has no result.", ["0.2.0"], "mode: rdb-file"),
            Reason(
                "restored",
                "0.1.0 has another result.",
                ["0.2.0"],
                "http: POST /v1/backups.*",
                as_in="0.1.0",
                part="operations",
            ),
        ],
    ),
    "0.4.0": Known(
        "0.3.0",
        [
            "scripts",
            "host",
            "frequencies",
            "disturbances/short-pause",
            "disturbances/narrow-link",
            "disturbances/restart-of-a-full-cache",
        ],
        {
            "restart of a full cache/keys after": False,
            "frequency, index: math.random in a script/writes": False,
            "frequency, index: math.random in a function/writes": False,
            "frequency, lease: math.random in a script/writes": False,
            "frequency, local: SRANDMEMBER in a script/writes": False,
            APPENDED: False,
            "script: items appended during next": False,
            "host with a read-only token, as quorate: backup backup/exit": False,
            "host edited for TLS, as root: health/exit": False,
            "host of the user redis: doctor --config/exit": False,
            "host with defaults, as root: export export.rdb --from 127.0.0.1:6379/stderr": False,
            "short pause: fire-and-forget/effect": False,
            "short pause: half-closing/effect": False,
            "short pause: half-closing/told": False,
            "narrow link: large write/told": False,
            "narrow link: large write/crossings": False,
            "script: order of pairs": True,
            "script: powers of ten": True,
        },
        [
            Reason("corrected", "Redis agrees with 0.3.0.", ["0.3.0"], APPENDED),
            Reason(
                "restored",
                "0.2.0 agrees with 0.4.0, but Redis does not.",
                ["0.3.0"],
                APPENDED,
                as_in="0.2.0",
                part="scripts",
            ),
        ],
    ),
    "0.5.0": Known(
        "0.4.0",
        [
            "resources",
            "doctor",
            "disturbances/timeouts-in-a-restart",
            "disturbances/timeouts-in-a-freeze",
            "disturbances/timeouts-in-a-partition",
            "disturbances/power-cut",
        ],
        {
            "200 connections: read-only scripts/memory in MiB": False,
            "200 connections: read-only scripts/threads": False,
            "200 connections: read-only functions/threads": False,
            "timeouts in a restart: small write, 0.05 s": False,
            "timeouts in a restart: small write, 0.1 s": False,
            "timeouts in a freeze: small write, 1 s": False,
            "timeouts in a partition: large write, 0.5 s": False,
            "doctor beside a poller of missing keys": False,
            "doctor beside a script's own error": False,
            "doctor beside NOAUTH before a login": False,
            "power cut: AUTH/ends": False,
            "power cut: HELLO/ends": False,
            "doctor beside a wrong password": True,
        },
        [Reason("corrected", "Redis agrees with 0.4.0.", ["0.4.0"], "power cut: AUTH/ends")],
        (("disturbances/power-cut", "power cut: worker"),),
    ),
    "0.6.0": Known(
        "0.5.0",
        ["mixed"],
        {
            "at a memory limit, in a slow commit: GETEX/replies": False,
            "at a memory limit, in a slow commit: LMOVE/replies": False,
            "beside a client: small writes/requests waited behind": False,
            "beside a client: scripts/requests waited behind": False,
            STALE: False,
            "with tracking, sent after a write: alternating reads and writes/invalidation": False,
            REJECTED: False,
        },
        [Reason("corrected", "Redis agrees with 0.5.0.", ["0.5.0"], probe) for probe in (STALE, REJECTED)],
        (("mixed/tracking", "with tracking, sent with a write: small writes/invalidation"),),
    ),
}


def releases_of(version: str, reasons: list[Reason]) -> set[str]:
    """Returns the releases that the self-test of this one runs."""
    known = KNOWN[version]
    return {version} | releases_needed(known.before, select(known.parts), reasons + known.false_reasons)


def run(versions: list[str], reasons: list[Reason]) -> int:
    missed = 0
    for version in versions:
        known = KNOWN[version]
        found = Comparison(known.before, binary_of(version), reasons + known.false_reasons).run(select(known.parts))
        has_reason = {difference.name: verdict.reason is not None for difference, verdict in found.items()}
        outcomes = {name: has_reason.get(name) == expected for name, expected in known.has_reason.items()}
        for part, name in known.unlike_redis:
            (check,) = select([part])
            own = [(probe, new) for probe, _, new in check.probes(binary_of(known.before), binary_of(version), 0)]
            results = {result_at(name, own), result_at(name, check.redis_results(0))}
            outcomes[name] = len(results - {ABSENT}) == 2
        for name, is_found in outcomes.items():
            print(f"{'found ' if is_found else 'MISSED'} in {version}: {name}", flush=True)
            missed += not is_found
    return 1 if missed else 0
