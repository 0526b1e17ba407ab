"""Stress test of the memory budget. `run` starts it, and docs/testing.md lists what it asserts."""

import argparse
import contextlib
import pathlib
import tempfile
import time
from collections.abc import Callable

from faults import CLIENTS, LARGE_KEY, NODE_FAULTS, write_large_value
from harness import QUORATE, Node, three_nodes
from load import DAY, Batch, Load
from watcher import MIB, Watcher, process_memory
from workloads import WORKLOADS

POLICIES = ("allkeys-lru", "allkeys-lfu", "allkeys-random")
VOLATILE_POLICIES = ("volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl")
# The fields quorate_memory_* of INFO memory. `process` is the remainder.
PARTS = (
    "data",
    "clients",
    "log_backlog",
    "log_cache",
    "scripts",
    "snapshot_copies",
    "archiver",
    "fragmentation",
    "process",
)
KEYS_PER_COMMAND = 200
# A workload repeats for this long, so that the faults take effect on a fast machine too.
STEP_SECONDS_MIN = 2


@contextlib.contextmanager
def step(load: Load, name: str):
    load.watcher.step, start = name, time.monotonic()
    yield
    load.watcher.check()
    peak = max(load.watcher.peaks.values(), default=0)
    print(f"{time.monotonic() - start:6.1f} s  peak so far {peak // MIB:4} MiB  {name}")


def chunks(names: list[bytes]) -> list[list[bytes]]:
    return [names[at : at + KEYS_PER_COMMAND] for at in range(0, len(names), KEYS_PER_COMMAND)]


def fill(load: Load, volume: int) -> tuple[list[str], int, range]:
    """Writes new keys, with values large enough for `keys_max` keys to reach the volume."""
    size = max(volume // load.keys_max, 500) + load.random.randrange(2000)
    names, numbers = load.new_keys(size, volume)
    load.send(load.sets(names, size), numbers)
    return names, size, numbers


def mix(load: Load, prepare: Callable[[], str]):
    """Runs every workload, every kind of demanding client and every node fault once, in random combinations.

    `prepare` runs before each step, and returns the start of its name.
    """

    def shuffled(choices: tuple) -> list:
        return load.random.sample([*choices, *[None] * (len(WORKLOADS) - len(choices))], len(WORKLOADS))

    for workload, *others in zip(shuffled(WORKLOADS), shuffled(NODE_FAULTS), shuffled(CLIENTS), strict=True):
        faults = [fault for fault in others if fault]
        name = f"{prepare()}: {', '.join(part.__name__ for part in (workload, *faults))}"
        with step(load, name), contextlib.ExitStack() as stack:
            for fault in faults:
                stack.enter_context(fault(load))
            # The number of repetitions must not change the later steps.
            later_seed, end = load.random.getrandbits(64), time.monotonic() + STEP_SECONDS_MIN
            while time.monotonic() < end:
                workload(load)
            load.random.seed(later_seed)


def cache(load: Load, rounds: int):
    """Any -OOM fails the run."""
    load.expiry = load.random.choice([(), ("EX", DAY)])
    policies = POLICIES + VOLATILE_POLICIES if load.expiry else POLICIES

    def configure(policy: str | None = None) -> str:
        policy, percent = policy or load.random.choice(policies), load.random.choice([0, 75])
        load.call("CONFIG", "SET", "maxmemory-policy", policy, "maxmemory", load.limit * percent // 100)
        return f"cache ({policy}, maxmemory {f'{percent} %' if percent else 'unset'})"

    with step(load, f"{configure('allkeys-lru')}: fill"):
        load.base = fill(load, load.limit * 9 // 10)
        load.watcher.require(int(load.info("stats")["evicted_keys"]), "the cache has evicted nothing")
        used = int(load.info("memory")["used_memory"])
        load.watcher.require(used >= load.limit // 3, f"the cache keeps only {used // MIB} MiB")
    with step(load, "cache: restarts of full nodes"):
        restart(load)
    for _ in range(rounds):
        mix(load, configure)
    check_at_rest(load, "cache")


def store(load: Load, rounds: int):
    """Without eviction, commands that add data may get -OOM. Commands that remove data may not."""
    load.expiry, load.allows_oom = (), True

    def make_room() -> str:
        if load.random.random() < 0.5:
            delete_most_keys(load)
        return "store"

    with step(load, "store: fill"):
        load.call("FLUSHALL")
        maxmemory = load.random.choice([0, load.limit * 3 // 4])
        load.call("CONFIG", "SET", "maxmemory-policy", "noeviction", "maxmemory", maxmemory)
        load.base = fill(load, load.limit // 3)
        write_large_value(load)
    for _ in range(rounds):
        mix(load, make_room)
        with step(load, "store: writes until -OOM"):
            fill_until_rejected(load)
        with step(load, "store: restarts of full nodes"):
            restart(load)
        with step(load, "store: deletions, and writes again"):
            delete_most_keys(load)
            write_again(load)
    check_at_rest(load, "store")
    with step(load, "store: one pipeline deletes and rebuilds all data"):
        rebuild_in_one_pipeline(load)


def restart(load: Load) -> None:
    """Crashes one node, and then all. Each loads its snapshot and replays its log within the limit."""
    for victims in ([load.random.choice(load.nodes)], load.nodes):
        for node in victims:
            load.watcher.crash(node)
        for node in victims:
            node.start()
        for node in victims:
            load.watcher.require(load.call("DBSIZE", node=node), f"node {node.number} has restarted without keys")


def delete_most_keys(load: Load):
    """Leaves every third key, so that few pages become empty."""
    names = [name for name in load.scan(load.nodes[0]) if name != LARGE_KEY]
    del names[::3]
    load.send(Batch(("DEL", *some) for some in chunks(names)), [0], connections=1, may_reject=False)


def fill_until_rejected(load: Load):
    """An -OOM with little data does not count: it must pass, and leave room for more."""
    size = load.random.randrange(4 << 10, 32 << 10)
    batch = load.sets(load.new_keys(size, 0)[0], size)
    count = load.limit // 32 // len(batch.template)

    def is_full() -> bool:
        # The watcher ends this loop if the nodes never reject.
        while not load.send(batch, load.numbers(count)):
            pass
        return int(load.info("memory")["used_memory"]) >= load.limit * 2 // 5

    load.until("a full store, with data of at least 40 % of the limit", is_full)


def write_again(load: Load):
    """The new values have another size than most of the deleted ones, so they do not fit in the holes."""
    size = load.random.randrange(40 << 10, 80 << 10)
    names, numbers = load.new_keys(size, load.limit // 8)
    batch = load.sets(names, size)
    load.until("the store to accept an eighth of the limit after the deletions", lambda: not load.send(batch, numbers))


def rebuild_in_one_pipeline(load: Load) -> None:
    """The requests are small, so one log entry holds many. The old and the new values do not fit together."""
    size = 1_000_000
    names = [f"rebuilt:{index}" for index in range(load.limit // size)]
    builds = [("BITOP", "NOT", name, "source") for name in names]
    load.call("FLUSHALL")
    load.until("room for the source", lambda: not load.send(Batch([("SETRANGE", "source", size - 1, "x")]), [0]))

    def is_full_after(*commands: tuple) -> bool:
        load.send(Batch(commands), [0], connections=1)
        return load.call("EXISTS", *names) >= len(names) * 2 // 5

    load.until("a store with data of at least 40 % of the limit", lambda: is_full_after(*builds))
    is_rebuilt = is_full_after(("DEL", *names), *builds)
    load.watcher.require(is_rebuilt, "the pipeline has rebuilt less than 40 % of the limit")


def check_at_rest(load: Load, phase: str):
    with step(load, f"{phase}: digests"):
        check_digests(load)
    with step(load, f"{phase}: INFO memory"):
        for node in load.nodes:
            check_parts(load, node)


def check_digests(load: Load):
    """Repeats the comparison after a difference, because keys of the last mass expiry may disappear during it."""
    different = []

    def are_equal() -> bool:
        scans = [set(load.scan(node)) for node in load.nodes]
        load.watcher.require(scans[0], "the nodes have no keys")
        different[:] = set.union(*scans) - set.intersection(*scans)
        for names in chunks(sorted(scans[0])):
            digests = [load.call("DEBUG", "DIGEST-VALUE", *names, node=node) for node in load.nodes]
            different.extend(name for name, *each in zip(names, *digests, strict=True) if len(set(each)) > 1)
        return not different

    load.until("all nodes to have the same keys and digests", are_equal, lambda: f"these differ: {different[:10]}")


def check_parts(load: Load, node: Node):
    """The parts of an idle node add up to the resident size that the kernel reports, with a small remainder."""
    fields = load.info("memory", node)
    missing = [name for name in (*PARTS, "limit") if f"quorate_memory_{name}" not in fields]
    load.watcher.require(not missing, f"INFO memory lacks quorate_memory_* for {missing}")
    limit = int(fields["quorate_memory_limit"])
    load.watcher.require(limit == load.limit, f"node {node.number} reports a limit of {limit}")
    tolerance, remainder_max = 8 * MIB + limit * 3 // 100, 64 * MIB + limit * 3 // 100
    seen = {}

    def add_up() -> bool:
        fields, memory = load.info("memory", node), process_memory(node)
        parts = {name: int(fields[f"quorate_memory_{name}"]) for name in PARTS}
        seen.update(parts, VmRSS=memory["VmRSS"], RssFile=memory["RssFile"])
        # The pages of the executable may count or not.
        total, heap = sum(parts.values()), memory["VmRSS"] - memory["RssFile"]
        remainder = heap - (total - parts["process"])
        return heap - tolerance <= total <= memory["VmRSS"] + tolerance and remainder <= remainder_max

    load.until(f"the parts of node {node.number} to add up, with a small remainder", add_up, lambda: str(seen))


def main():
    parser = argparse.ArgumentParser(prog="tests/memory/run", description=__doc__)
    parser.add_argument("--limit", type=int, default=256, metavar="MIB", help="the memory limit of each node")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--long", action="store_true", help="more rounds, more data and smaller values")
    options = parser.parse_args()
    arguments = f"--limit {options.limit} --seed {options.seed}{' --long' * options.long}"
    print(f"memory stress test: {arguments}")
    limit = options.limit * MIB
    rounds, volume, keys_max = (2, limit // 4, limit // 1024) if options.long else (1, limit // 16, 5000)
    with tempfile.TemporaryDirectory(prefix="quorate-memory-") as directory:
        work = pathlib.Path(directory)
        flags = [f"--process-memory-max={limit}", "--enable-debug-command=local"]
        # A node that was down sometimes catches up from the log, and sometimes from a snapshot.
        flags += [f"--snapshot-log-bytes={limit}", f"--log-kept-bytes-max={limit // 8}"]
        if options.seed % 2 == 0:
            (work / "archive").mkdir()
            flags.append(f"--archive={work / 'archive'}")
        watcher = None
        try:
            with three_nodes(work, *flags) as nodes, Watcher(nodes, limit) as watcher:
                load = Load(watcher, options.seed, volume, keys_max)
                cache(load, rounds)
                store(load, rounds)
        except BaseException:
            if watcher:
                watcher.print_samples()
                print(f"last step: {watcher.step}")
            print(f"replay: QUORATE={QUORATE} tests/memory/run {arguments}")
            raise
    print(f"no node passed its limit; peaks in MiB: {[peak // MIB for _, peak in sorted(watcher.peaks.items())]}")


if __name__ == "__main__":
    main()
