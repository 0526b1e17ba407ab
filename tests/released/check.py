"""check.py BINARY [SET…]: whether BINARY opens what earlier versions have stored. Exits with 1 if anything differs.

A SET is a folder with data.tar.xz; without any, all beside this program are looked at. Of each the data is recovered from
the stopped directories, the nodes are started, the backup is restored into a new cluster, and the export is imported into
that. An archive is verified and restored. In the end one thing of each kind is changed, and the comparison must see it.
"""

import concurrent.futures
import contextlib
import json
import pathlib
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterable, Iterator

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
import contents
from harness import UNAVAILABLE, Client, Node, Ports, Servers, until

# The nodes whose directories a set has.
NUMBERS = (1, 2, 4)
# No client is served below it.
FEATURE_LEVEL_MIN = 9

# Changes to what `data.py` has written: database or -, name and kind, and the command that makes each.
CHANGES = (
    ("0", "first:string:embstr", "string", ("APPEND", "first:string:embstr", "!")),
    ("0", "first:string:int", "string", ("INCR", "first:string:int")),
    ("0", "first:string:of-several-blocks", "string", ("SETRANGE", "first:string:of-several-blocks", 149_999, "!")),
    # Its name in the sets of 0.3.0 to 0.7.0.
    ("0", "first:string:100k", "string", ("SETRANGE", "first:string:100k", 99_999, "!")),
    ("0", "first:string:expires", "string", ("PERSIST", "first:string:expires")),
    # The bytes stay, and are kept in another way.
    ("0", "first:string:getset", "string", ("SETRANGE", "first:string:getset", 0, "s")),
    ("0", "first:list:packed", "list", ("LSET", "first:list:packed", 3, "!")),
    ("0", "first:set:packed", "set", ("SADD", "first:set:packed", "!")),
    ("0", "first:hash:table", "hash", ("HINCRBY", "first:hash:table", "field 7", 1)),
    ("0", "first:zset:large", "zset", ("ZINCRBY", "first:zset:large", 0.5, "member 300")),
    ("0", "first:stream", "stream", ("XACK", "first:stream", "workers", "1700000000024-0")),
    ("0", "first:counter", "string", ("DEL", "first:counter")),
    ("0", "new", "string", ("SET", "new", 1)),
    ("-", "reader", "user", ("ACL", "SETUSER", "reader", "+ping")),
    ("-", "timeout", "setting", ("CONFIG", "SET", "timeout", 901)),
    ("-", "first", "library", ("FUNCTION", "DELETE", "first")),
)


@contextlib.contextmanager
def unpacked(found: pathlib.Path) -> Iterator[tuple[pathlib.Path, dict, list]]:
    """Yields a temporary directory with the files of a set, its `set.json`, and its expected contents."""
    told = json.loads((found / "set.json").read_text())
    expected = [contents.parse(line) for line in (found / "expect.tsv").read_text().splitlines()]
    with tempfile.TemporaryDirectory(prefix="quorate-released-") as directory:
        subprocess.run(["tar", "-xJf", found.absolute() / "data.tar.xz", "-C", directory], check=True)
        yield pathlib.Path(directory), told, expected


def check(binary: str, found: pathlib.Path) -> list:
    """Sentences that name what is wrong."""
    with unpacked(found) as (work, told, expected):
        return [
            *(f"recover: {wrong}" for wrong in of_recovered(binary, work, told, expected)),
            *(f"nodes: {wrong}" for wrong in of_nodes(binary, work, told, expected)),
            *(f"backup: {wrong}" for wrong in of_backup(binary, work, told, expected)),
            *(f"archive: {wrong}" for wrong in of_archive(binary, work, told, expected)),
        ]


def run(*command):
    """Runs a command, which says something only if it fails."""
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    if done.returncode:
        raise SystemExit(f"{' '.join(map(str, command))}: exit status {done.returncode}\n{done.stdout}")


def start_nodes(servers: Servers, binary: str, told: dict, numbers: Iterable[int]) -> list[Node]:
    # The data directories remember the peer addresses that the set was written with.
    base = told.get("peer_port_base", Ports.of(0).peer)
    return [Node(servers, binary, n, *told["flags"], f"--peer-bind=127.0.0.1:{base + n}") for n in numbers]


def served_too_early(nodes: list[Node], password: str | None) -> Iterator[str]:
    """Reads from each starting node as soon as it can, and checks its feature level right after the first reply."""

    def has_served(node: Node) -> bool:
        node.check()
        with node.client(password) as client:
            return client("DBSIZE") is not None

    def level_when_served(node: Node) -> int:
        until(f"{node.name} to serve", lambda: has_served(node), retry=UNAVAILABLE, explain=node.last_lines)
        return node.api("/v1/cluster")["feature_level"]

    with concurrent.futures.ThreadPoolExecutor(len(nodes)) as pool:
        levels = list(pool.map(level_when_served, nodes))
    for node, level in zip(nodes, levels, strict=True):
        if level < FEATURE_LEVEL_MIN:
            yield f"node {node.number} has served a client at feature level {level}: expected {FEATURE_LEVEL_MIN}"


def of_nodes(binary: str, work: pathlib.Path, told: dict, expected: list):
    with Servers(work) as servers:
        nodes = start_nodes(servers, binary, told, NUMBERS)
        yield from served_too_early(nodes, told["password"])
        for node in nodes:
            node.wait_until_ready()
        for node in nodes:
            with node.client(told["password"]) as client:
                yield from (f"node {node.number}: {wrong}" for wrong in compare(client, expected))
        members = nodes[0].api("/v1/cluster")["nodes"]
        voters = sorted(int(number) for number, member in members.items() if member["voter"])
        if voters != told["voters"]:
            yield f"the voters are {voters}, and were {told['voters']}"
        # It goes on from there: a write, a snapshot of the new version, and a start from that.
        with nodes[0].client(told["password"]) as client:
            client("SET", "written-by-the-new-version", 1)
        nodes[0].api("/v1/snapshots", "POST")
        for node in nodes:
            node.stop()
        for node in nodes:
            node.start()
        for node in nodes:
            node.wait_until_ready()
        with nodes[2].client(told["password"]) as client:
            if client("GETDEL", "written-by-the-new-version") != b"1":
                yield "a write of the new version is lost after a start"
            yield from (f"after one more start: {wrong}" for wrong in compare(client, expected))
            yield from not_seen(client, expected)
        for node in nodes:
            node.stop()


@contextlib.contextmanager
def restored(binary: str, backup: pathlib.Path, directory: pathlib.Path, password: str | None):
    """Restores a backup as a cluster of one node, and yields a client of it."""
    with Servers(directory) as servers:
        member = ["--node", "1", "--peers", f"1=127.0.0.1:{Ports.of(1).peer}"]
        secret = Node.secret_file(servers)
        run(binary, "restore", backup, *member, "--data-dir", directory / "node-1", "--secret-file", secret)
        node = Node(servers, binary, 1, *member)
        node.wait_until_ready()
        with node.client(password) as client:
            yield client
        node.stop()


def of_recovered(binary: str, work: pathlib.Path, told: dict, expected: list):
    """The directory with the newest last entry holds every acknowledged write."""
    backups = {}
    for number in NUMBERS:
        backup = work / f"recovered-{number}"
        report = subprocess.check_output([binary, "recover", work / f"node-{number}", backup, "--json"])
        last = json.loads(report)["last_entry"]
        backups[last["term"], last["leader"], last["index"]] = backup
    with restored(binary, backups[max(backups)], work / "recovered", told["password"]) as client:
        yield from compare(client, expected)


def of_archive(binary: str, work: pathlib.Path, told: dict, expected: list):
    """The archive, if the set has one, replays to the recorded digests and restores the last state."""
    if told.get("archive"):
        run(binary, "verify", work / "archive")
        with restored(binary, work / "archive", work / "replayed", told["password"]) as client:
            yield from compare(client, expected)


def of_backup(binary: str, work: pathlib.Path, told: dict, expected: list):
    """The backup becomes a cluster of one node, which then takes the export in place of its keys."""
    expected = [row for row in expected if not row[5].startswith("at least")]
    with restored(binary, work / "backup", work / "restored", told["password"]) as client:
        yield from compare(client, expected)
        client("FLUSHALL")
        client("FUNCTION", "FLUSH")
        (work / "password").write_text(told["password"] or "")
        with_password = ["--password-file", work / "password"] if told["password"] else []
        run(binary, "import", work / "export.rdb", "--to", f"127.0.0.1:{client.port}", *with_password)
        # An RDB file of version 10 does not say that a consumer has never done anything.
        differ = (wrong for wrong in compare(client, expected, encodings=False) if ":idle-consumer" not in wrong)
        yield from (f"export: {wrong}" for wrong in differ)


def compare(client: Client, expected: list, encodings: bool = True) -> list:
    """All keys in all databases, users, settings, libraries and scripts. Of one key only the least is known."""
    names = {kind: [row[1] for row in expected if row[0] == "-" and row[2] == kind] for kind in ("setting", "script")}
    least = {row[1]: int(row[5].removeprefix("at least ")) for row in expected if row[5].startswith("at least")}
    found = [*contents.keys(client), *contents.others(client, names["setting"], names["script"])]
    lost = (key for key, count in least.items() if int(client("GET", key) or 0) < count)
    expected, found = ([row for row in rows if row[1] not in least] for rows in (expected, found))
    return [
        *(f"{key}: lost a write that was acknowledged" for key in lost),
        *contents.differences(expected, found, encodings),
    ]


def not_seen(client: Client, expected: list):
    """A comparison that is blind finds no fault: it has to see each of `CHANGES`."""
    for *_, command in CHANGES:
        client(*command)
    seen = compare(client, expected)
    for *name, _ in CHANGES:
        title = contents.title_of(*name)
        if not any(difference.startswith(f"{title}: ") for difference in seen):
            yield f"{title}: it was changed, and the comparison does not see it"


def check_sets(check_one: Callable[[str, pathlib.Path], list], usage: str) -> None:
    """Checks the binary and the sets of the command line, and exits."""
    binary, *sets = sys.argv[1:] if len(sys.argv) > 1 else sys.exit(usage)
    here = pathlib.Path(__file__).resolve().parent
    wrong = []
    for found in map(pathlib.Path, sets or sorted(path.parent for path in here.glob("*/*/data.tar.xz"))):
        name = f"{found.absolute().parent.name}/{found.name}"
        print(f"{name}: ", end="", flush=True)
        differences = check_one(binary, found)
        print(f"{len(differences)} differences" if differences else "everything is there", flush=True)
        for difference in differences[:40]:
            print(f"  {difference}")
        wrong += differences
    sys.exit(1 if wrong else 0)


if __name__ == "__main__":
    check_sets(check, __doc__)
