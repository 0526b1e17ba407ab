"""fill.py BINARY FOLDER [SET…]: makes the sets of BINARY's version in FOLDER. Sets that are kept are never made anew."""

import json
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import threading
from collections.abc import Callable

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
import contents
import data
from harness import UNAVAILABLE, Client, Cluster, Node, Servers, until

# The set that is killed ends amid writes, after this many that were acknowledged.
WRITES_BEFORE_KILL = 200
# What is different about each set: flags of all nodes, the password, how it ends, and whether it has an archive.
SETS = {
    "stopped": ((), "the password", signal.SIGTERM, True),
    "killed": (("--segment-bytes", "1mb"), None, signal.SIGKILL, False),
    "sled": (("--log-engine", "sled"), None, signal.SIGTERM, False),
}


def make(
    servers: Servers, binary: str, folder: pathlib.Path, flags: tuple, password: str | None, end: int, has_archive: bool
):
    work = servers.directory
    if password:
        (work / "password").write_text(password)
        flags += ("--requirepass-file", str(work / "password"))
    names = ["node-1", "node-2", "node-4", "backup", "export.rdb"]
    if has_archive:
        (work / "archive").mkdir()
        flags += ("--archive", str(work / "archive"))
        names.append("archive")
    nodes = Cluster(servers, binary, *flags)
    joins = ("--join", f"127.0.0.1:{nodes[1].ports.peer}", "--announce-host", "127.0.0.1")
    fill(nodes, password, lambda: Node(servers, binary, 4, *flags, *joins))
    rows = write_down(binary, nodes, work, password)
    if end == signal.SIGKILL:
        rows.append(kill_under_load(nodes, password))
    for node in nodes:
        node.stop(end)
    # Only what a node cannot do without: another size of segments must not matter.
    needed = flags[:2] if flags[:1] == ("--log-engine",) else []
    told = {"password": password, "flags": needed, "voters": [1, 4, 1002], "archive": has_archive}
    (folder / "set.json").write_text(json.dumps(told) + "\n")
    (folder / "expect.tsv").write_text("".join("\t".join(row) + "\n" for row in rows))
    pack(work, folder / "data.tar.xz", *names)


def pack(work: pathlib.Path, archive: pathlib.Path, *names: str):
    """The log's files are zeros for the most part: they are packed as files with holes. What several nodes hold is kept
    once, as far as the window of the compression reaches."""
    sparse = work / "sparse"
    sparse.mkdir()
    subprocess.run(["cp", "-r", "--sparse=always", *(work / name for name in names), sparse], check=True)
    tar = ["tar", "--sparse", "--owner=0", "--group=0", "-C", sparse, "-cJf", archive, *names]
    subprocess.run(tar, check=True, env={**os.environ, "XZ_OPT": "-9e"})


def fill(nodes: Cluster, password: str | None, start_node_4: Callable[[], Node]):
    nodes.wait_until_ready()
    to = data.Writer([nodes[number].client(password) for number in (1, 2, 3)])
    to("SET", "before", "a flush")
    to("FUNCTION", "LOAD", data.LIBRARY % ("flushed", "flushed", "flushed"))
    to("SCRIPT", "LOAD", "return 'flushed'")
    for command in (["FLUSHALL"], ["FUNCTION", "FLUSH"], ["SCRIPT", "FLUSH"]):
        to(*command)
    data.users_and_settings(to)
    data.round(to, "first:")
    nodes[1].api("/v1/leader/transfer", "POST", {"to": 2})

    # The snapshot also has one that waits, and one that listens.
    waits, listens = nodes[1].client(password), nodes[2].client(password)
    waits.send("BLPOP", "never", 0)
    listens("SUBSCRIBE", "channel")
    nodes[1].api("/v1/snapshots", "POST")

    # Node 4 joins and takes the place of node 3; node 2 loses its disk and is 1002 afterwards.
    nodes.nodes.append(start_node_4())
    until("node 4 to join", lambda: nodes[4].api("/v1/cluster")["nodes"].get("4"), 60, UNAVAILABLE)
    until("node 4 to replace node 3", lambda: nodes[1].api("/v1/nodes/3/replace", "POST", {"new": 4}), 60, UNAVAILABLE)
    nodes[4].wait_until_ready()
    nodes[3].stop()
    nodes[2].stop()
    shutil.rmtree(nodes[2].directory)
    nodes[2].start()
    nodes[2].wait_until_ready()
    until("node 2 to vote again", lambda: nodes[1].api("/v1/cluster")["nodes"]["1002"]["voter"], 60, UNAVAILABLE)

    again = data.Writer([nodes[number].client(password) for number in (1, 2, 4)])
    data.round(again, "second:")
    never = commands_that_write(again.clients[0]) - to.used
    if never:
        print("  not in this set:", *sorted(never))


def commands_that_write(client: Client) -> set:
    return {command[0].decode().upper() for command in client("COMMAND") if b"write" in command[2]}


def write_down(binary: str, nodes: Cluster, work: pathlib.Path, password: str | None) -> list:
    """What is there now, as lines; as a backup; and as an RDB file."""
    with nodes[1].client(password) as client:
        digest = client("SCRIPT", "LOAD", data.SCRIPT).decode()
        rows = [*contents.keys(client), *contents.others(client, data.SETTINGS, [digest])]
    # Node 4 has a snapshot of everything then, the others have the second half in their logs.
    admin, redis = nodes[4].url, f"127.0.0.1:{nodes[4].port}"
    secret = ["--password-file", work / "password"] if password else []
    subprocess.run([binary, "backup", work / "backup", "--url", admin], check=True)
    subprocess.run([binary, "export", work / "export.rdb", "--from", redis, *secret], check=True)
    return rows


def kill_under_load(nodes: Cluster, password: str | None) -> tuple:
    """Kills all nodes amid writes, while others wait and listen. What was acknowledged must be there."""
    others = [nodes[number].client(password) for number in (1, 2, 4)]
    others[0].send("BLPOP", "never", 0)
    others[1]("SUBSCRIBE", "channel")
    acknowledged = 0
    killer = threading.Thread(target=lambda: [node.process.kill() for node in nodes if node.process])
    with nodes[2].client(password) as client:
        try:
            while True:
                acknowledged = client("INCR", "under-load")
                if acknowledged == WRITES_BEFORE_KILL:
                    killer.start()
        except OSError:
            killer.join()
    return "0", "under-load", "string", "-", "int", f"at least {acknowledged}"


def main():
    binary, target, *names = sys.argv[1:] if len(sys.argv) > 2 else sys.exit(__doc__)
    target = pathlib.Path(target)
    for name in names or SETS:
        folder = target / name
        folder.mkdir(parents=True, exist_ok=True)
        print(f"{name}:", flush=True)
        with Servers() as servers:
            make(servers, binary, folder, *SETS[name])
    told = subprocess.run([binary, "version", "--json"], capture_output=True, text=True, check=True)
    (target / "version.json").write_text(told.stdout)


main()
