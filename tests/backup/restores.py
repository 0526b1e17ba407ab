"""Archives a cluster under load while leaders are killed and the store fails, then restores random moments.

Each restored cluster must equal the state that the oracle derives for that moment.
"""

import argparse
import datetime
import pathlib
import random
import re
import shutil
import signal
import tempfile
import time

import contents
import oracle
from common import Bench, quorate, require
from harness import QUORATE, UNAVAILABLE, Node, Ports, Servers, three_nodes, until
from stores import STORES

# Without the archiver's hold, nodes with these settings would purge their log several times during the outage.
SMALL_LOG = ["--segment-bytes=1mb", "--snapshot-log-bytes=4mb", "--flush-hold=0s"]
# The load runs for this many seconds between two faults, outside the outage.
PHASE_SECONDS = 8
RESTORED_MEMBER = ["--node=4", f"--peers=4=127.0.0.1:{Ports.of(4).peer}"]


def say(text):
    print(f"{OPTIONS.store}: {text}")


def leader(nodes):
    """Waits until exactly one of these nodes considers itself the leader."""

    def find():
        found = [node for node in nodes if node.api("/v1/node").get("leader") == node.number]
        return len(found) == 1 and found[0]

    return until("a leader", find, 60, UNAVAILABLE)


def kill_leader(nodes):
    killed = leader(nodes)
    killed.stop(signal.SIGKILL)
    leader([node for node in nodes if node is not killed])
    killed.start()
    killed.wait_until_ready()


def wait_for_archive(nodes):
    """Waits until the archive has everything that is committed now, and returns its status."""
    node = leader(nodes)
    committed = node.api("/v1/cluster")["committed"]

    def status():
        return node.api("/v1/archive")

    def has_caught_up():
        archived = status()["archived"]
        return archived and archived["index"] >= committed

    until("the archive to catch up", has_caught_up, 120, UNAVAILABLE, status)
    return status()


def run_faults(nodes, store, workload):
    """Kills five leaders, one of them during the outage.

    Returns the outage's start and end in milliseconds, and the archive's status at its end.
    """
    for _ in range(2):
        time.sleep(PHASE_SECONDS)
        kill_leader(nodes)
    wait_for_archive(nodes)

    store.fail()
    started = time.time()
    for act in (lambda: kill_leader(nodes), store.worsen, lambda: None):
        before = len(workload.acknowledged)
        time.sleep(OPTIONS.outage / 3)
        require(len(workload.acknowledged) > before, "writes stalled during the outage")
        act()
    status = leader(nodes).api("/v1/archive")
    store.recover()
    ended = time.time()

    # This leader may be in the middle of its backlog.
    kill_leader(nodes)
    wait_for_archive(nodes)
    say(f"the store was down for {ended - started:.0f} s; the archive caught up {time.time() - ended:.1f} s later")
    kill_leader(nodes)
    time.sleep(PHASE_SECONDS)
    return (started * 1000, ended * 1000), status


def restore(work, store, *flags, succeeds=True):
    """Runs `quorate restore` for a single node, and returns the command's output."""
    directory = work / "restored-4"
    shutil.rmtree(directory, ignore_errors=True)
    arguments = [store.location("main"), *store.flags, *flags, "--data-dir", directory, *RESTORED_MEMBER]
    return quorate("restore", *arguments, succeeds=succeeds)


def restored_state(work, store, *flags):
    restore(work, store, *flags)
    with Servers(work) as servers:
        node = Node(servers, QUORATE, 4, *RESTORED_MEMBER, name="restored")
        node.wait_until_ready()
        with node.client() as client:
            return oracle.read_state(client)


def require_equal(what, expected, found):
    differences = list(contents.differences(expected, found, encodings=False))
    require(not differences, f"{what} has {len(differences)} differences:\n" + "\n".join(differences[:10]))


def rfc3339(ms):
    return f"{datetime.datetime.fromtimestamp(ms // 1000, datetime.UTC):%Y-%m-%dT%H:%M:%S}.{ms % 1000:03}Z"


def check_defects(work, store, sent, journal):
    """A truncated and a missing segment must be named, with a moment that can then be restored."""
    cluster = next(pathlib.Path(store.location("main")).iterdir())
    segments = sorted((cluster / "log").glob("*.log"))
    spans = [tuple(map(int, path.stem.split("-"))) for path in segments]
    # The last segment with transactions that has a successor, and that no other segment overlaps.
    victim = next(
        n
        for n in reversed(range(1, len(spans) - 1))
        if max(span[1] for span in spans[:n]) < spans[n][0] <= spans[n][1] < spans[n + 1][0]
        and 0 < spans[n][3] < journal[-1][0]
    )
    path, (first, *_) = segments[victim], spans[victim]
    before = max(span[3] for span in spans[:victim])
    for snapshot in (cluster / "snapshots").glob("*.snapshot"):
        if int(snapshot.name.split("-")[0]) >= first:
            snapshot.unlink()

    path.write_bytes(path.read_bytes()[:-1])
    for damage, named in ((lambda: None, f"{path} is truncated"), (path.unlink, f"log/{first:020}-*.log")):
        damage()
        verified = quorate("verify", store.location("main"), succeeds=False)
        for output in (verified, restore(work, store, succeeds=False)):
            require(named in output and re.search(rf"entry {first - 1}\b", output), f"expected {named}:\n{output}")
    expected = oracle.expected_states(sent, journal, [before])[before]
    require_equal("the state before the missing file", expected, restored_state(work, store, f"--to={rfc3339(before)}"))
    say("a truncated and a missing segment are named, and the moment before them is restorable")


def run(work, store):
    archiving = [f"--archive={store.location('main')}", *store.flags, "--archive-snapshot-interval=15s"]
    with three_nodes(work, *archiving, *SMALL_LOG) as nodes:
        workload = oracle.Workload(OPTIONS.seed)
        bench = Bench(OPTIONS.rate, "--db=2", "--size=400", "--keys=5000", "--command=SET __key__ __data__ PX 2000")
        outage, in_outage = run_faults(nodes, store, workload)
        background = bench.stop()["total"]["ok"]
        workload.stop()
        status = wait_for_archive(nodes)
        with nodes[0].client() as client:
            journal, final = oracle.read_journal(client), oracle.read_state(client)
    require(not status["gaps"] and len(status["restorable"]) == 1, f"the archive has gaps: {status}")
    require(workload.acknowledged <= {number for *_, number in journal}, "the cluster has lost acknowledged writes")
    say(f"{len(journal)} transactions, {len(workload.errors)} rejected, and {background} other writes")

    # Every other moment is the timestamp of a write, or one millisecond before it.
    rng = random.Random(OPTIONS.seed)
    start, end = journal[0][0], journal[-1][0]
    moments = [
        rng.randint(start, end) if n % 2 else max(start, rng.choice(journal)[0] - rng.randrange(2))
        for n in range(OPTIONS.moments)
    ]
    expected = oracle.expected_states(workload.sent, journal, [*moments, end])
    require_equal("the live cluster, compared with the oracle,", expected[end], final)
    require_equal("the latest state", final, restored_state(work, store))
    for moment in moments:
        found = restored_state(work, store, f"--to={rfc3339(moment)}")
        require_equal(f"the state at {rfc3339(moment)}", expected[moment], found)
    during = sum(outage[0] <= moment <= outage[1] for moment in moments)
    say(f"the latest state and {len(moments)} random moments are exact; {during} of them are in the outage")

    say(quorate("verify", store.location("main"), *store.flags).strip())
    if OPTIONS.store == "directory":
        check_defects(work, store, workload.sent, journal)
    else:
        logs = "".join(path.read_text() for path in work.glob("*.log"))
        require(store.key_id not in logs and store.secret_key not in logs, "a node has logged an S3 key")
    require(in_outage["error"] and in_outage["lag_ms"] > 0, f"the outage was not reported: {in_outage}")


parser = argparse.ArgumentParser(prog="tests/backup/run", description=__doc__)
parser.add_argument("store", choices=STORES)
parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="of the commands and the moments")
parser.add_argument("--moments", type=int, default=20)
parser.add_argument("--outage", type=float, default=60, help="in seconds")
parser.add_argument("--rate", type=int, default=1000, help="background writes per second")
OPTIONS = parser.parse_args()
say(f"--seed {OPTIONS.seed}")
with tempfile.TemporaryDirectory(prefix="quorate-backup-") as name:
    STORE = STORES[OPTIONS.store](pathlib.Path(name))
    try:
        run(pathlib.Path(name), STORE)
    finally:
        STORE.stop()
say("passed")
