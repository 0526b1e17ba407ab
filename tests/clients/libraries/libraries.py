"""The table of docs/clients.md, and how each line of it is tried."""

import dataclasses
import json
import os
import pathlib
import re
import subprocess
import tomllib

HERE = pathlib.Path(__file__).parent
ROOT = HERE.parents[2]
PAGE = ROOT / "docs" / "clients.md"
WAYS = {
    "one": "single",
    "several": "list",
    "sentinels": "Sentinel",
    "cluster": "cluster",
    "masters": "all-masters",
}


@dataclasses.dataclass
class Library:
    name: str
    version: str
    program: list[str]
    outage_program: list[str]
    ways: list[str]
    settings: str
    know: str

    def row(self) -> str:
        ways = ", ".join(WAYS[way] for way in self.ways)
        return f"| {self.name} | {self.version} | {ways} | {self.settings} | {self.know} |"


def libraries(work: pathlib.Path, redis_rs: pathlib.Path, go_redis: pathlib.Path) -> list[Library]:
    """All that can be tried here."""
    python, node = str(work / "venv" / "bin" / "python"), work / "node"

    def said(*command: str) -> str:
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()

    def pypi(name: str) -> str:
        return said(python, "-c", f"from importlib.metadata import version; print(version({name!r}))")

    def npm(name: str) -> str:
        return json.loads((node / "node_modules" / name / "package.json").read_text())["version"]

    def debian(package: str) -> str:
        """Its makers' version, without what Debian adds."""
        return re.split(r"[-+]", said("dpkg-query", "-W", "-f", "${Version}", package))[0]

    def crate(name: str) -> str:
        packages = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
        return next(package["version"] for package in packages if package["name"] == name)

    def script(program: str, *args: str) -> list[str]:
        return [python, str(HERE / program), *args]

    both = ["one", "sentinels"]
    return [
        Library(
            "redis-py",
            pypi("redis"),
            script("redis_py.py", "redis"),
            script("outage/redis_py.py", "redis"),
            ["one", "several", "sentinels", "cluster"],
            "`retry=Retry(ExponentialBackoff(cap=1, base=0.05), 10)`",
            "A list needs the experimental `MultiDBClient`.",
        ),
        Library(
            "valkey-py",
            pypi("valkey"),
            script("redis_py.py", "valkey"),
            script("outage/redis_py.py", "valkey"),
            both,
            "as for redis-py, plus `retry_on_error=[ConnectionError, TimeoutError]`",
            "",
        ),
        Library(
            "Valkey GLIDE",
            pypi("valkey-glide"),
            script("glide_client.py"),
            script("outage/glide_client.py"),
            ["one", "several", "cluster"],
            "`request_timeout=5000`",
            'A command in flight fails. A list needs `roles = "leader"`.',
        ),
        Library(
            "ioredis",
            npm("ioredis"),
            ["node", str(node / "ioredis.mjs"), "ioredis"],
            ["node", str(node / "outage/ioredis.mjs"), "ioredis"],
            [*both, "cluster"],
            "`maxRetriesPerRequest: null`",
            "Leave `failoverDetector` off: it can stop the client from reconnecting.",
        ),
        Library(
            "ioredis 6",
            npm("ioredis6"),
            ["node", str(node / "ioredis.mjs"), "ioredis6"],
            ["node", str(node / "outage/ioredis.mjs"), "ioredis6"],
            [*both, "cluster"],
            "as for ioredis",
            "",
        ),
        Library(
            "iovalkey",
            npm("iovalkey"),
            ["node", str(node / "ioredis.mjs"), "iovalkey"],
            ["node", str(node / "outage/ioredis.mjs"), "iovalkey"],
            both,
            "as for ioredis",
            "",
        ),
        Library(
            "node-redis",
            npm("redis"),
            ["node", str(node / "node_redis.mjs"), "redis"],
            ["node", str(node / "outage/node_redis.mjs"), "redis"],
            both,
            "`createSentinel` with `replicaPoolSize: 1` to read from replicas",
            "A command in flight fails, and `-LOADING` is not retried. Cluster mode needs version 6.",
        ),
        Library(
            "node-redis 6",
            npm("redis6"),
            ["node", str(node / "node_redis.mjs"), "redis6"],
            ["node", str(node / "outage/node_redis.mjs"), "redis6"],
            [*both, "cluster"],
            "as for node-redis; in cluster mode, `useReplicas: true, topologyRefreshOnReconnectionAttemptStrategy: 100`",
            "Without `useReplicas`, list all nodes in `rootNodes`.",
        ),
        Library(
            "redis-rb",
            debian("ruby-redis"),
            ["ruby", str(HERE / "redis_rb.rb")],
            ["ruby", str(HERE / "outage/redis_rb.rb")],
            both,
            "`reconnect_attempts: 10, reconnect_delay: 0.05, reconnect_delay_max: 1.0`",
            "`-LOADING` is not retried.",
        ),
        Library(
            "phpredis",
            debian("php-redis"),
            ["php", "-d", "display_errors=stderr", str(HERE / "phpredis.php")],
            ["php", "-d", "display_errors=stderr", str(HERE / "outage/phpredis.php")],
            [*both, "masters"],
            "`OPT_MAX_RETRIES`, `OPT_BACKOFF_ALGORITHM`",
            "Query `RedisSentinel` again after an error.",
        ),
        Library(
            "redis-rs",
            crate("redis"),
            [str(redis_rs)],
            [str(redis_rs)],
            both,
            "",
            "Get a new connection after an error.",
        ),
        Library(
            "hiredis",
            debian("libhiredis-dev"),
            [str(work / "hiredis")],
            [str(work / "hiredis-outage")],
            ["one"],
            "",
            "Call `redisReconnect` after a lost connection.",
        ),
        Library(
            "go-redis",
            said(str(go_redis), "version"),
            [str(go_redis)],
            [str(go_redis)],
            [*both, "cluster"],
            "`MaxRetries: 10`",
            "Sentinel needs `NewFailoverClient`. Reloading the slot map can take 10 s.",
        ),
    ]


def compare(found: list[Library]) -> list[str]:
    """What the page says otherwise, but for versions, which follow the machine's. QUORATE_BLESS=1 mends it."""
    lines = PAGE.read_text().splitlines()
    begin = next(i for i, line in enumerate(lines) if line.startswith("| library |")) + 2
    end = next(i for i in range(begin, len(lines)) if not lines[i].startswith("|"))
    # Those that are not tried this time stay as they are.
    rows = {row.split(" | ")[0]: row for row in lines[begin:end]}
    new = {f"| {library.name}": library.row() for library in found}
    if os.environ.get("QUORATE_BLESS") == "1":
        lines[begin:end] = (rows | new).values()
        PAGE.write_text("\n".join(lines) + "\n")
        return []
    differ = [name for name, row in new.items() if rows.get(name, "").split(" | ")[2:] != row.split(" | ")[2:]]
    return [f"docs/clients.md has another line for {name[2:]}; QUORATE_BLESS=1 renews it" for name in differ]
