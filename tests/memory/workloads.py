"""What the well-behaved clients do. Each workload writes about `load.volume` bytes."""

import contextlib
import itertools

from harness import UNAVAILABLE
from load import DAY, NUMBER, Batch, Load, in_background, keys

SNAPSHOT_INTERVAL = 0.5
# Builds ARGV[1] strings of 16 KiB on the Lua heap, and stores four of them.
SCRIPT = """
local parts = {}
for i = 1, tonumber(ARGV[1]) do parts[i] = string.rep('x', 16384) .. i end
return redis.call('SET', KEYS[1], table.concat(parts, '', 1, 4), 'EX', ARGV[2])
"""


def shifting_sizes(load: Load):
    """Fragments the heap: each size class loses most of its values to deletions and to the next size."""
    sizes = [load.random.randrange(low, 4 * low) for low in (64, 512, 4096, 32768)]
    if load.random.random() < 0.3:
        sizes.reverse()
    for size in sizes:
        names, numbers = load.new_keys(size, load.volume // len(sizes))
        load.send(load.sets(names, size), numbers)
        load.send(load.sets(names[::3], size * 3 // 2), numbers)
        load.send(Batch([("DEL", *names[1::3])]), numbers, may_reject=False)


def all_types(load: Load):
    """Packed and large values of every type, which then shrink."""
    for count, size in ((20, 40), (200, load.random.randrange(500, 2000))):
        members = [load.random.randbytes(size) for _ in range(count)]
        numbered = list(itertools.chain.from_iterable(enumerate(members)))
        places = itertools.chain.from_iterable((i / 10, i / 20, member) for i, member in enumerate(members[:20]))
        writes = [
            ("HSET", f"{NUMBER}:hash", *numbered),
            ("RPUSH", f"{NUMBER}:list", *members),
            ("SADD", f"{NUMBER}:set", *members),
            ("SADD", f"{NUMBER}:integers", *range(count)),
            ("ZADD", f"{NUMBER}:zset", *numbered),
            *(("XADD", f"{NUMBER}:stream", "*", *numbered[at : at + 20]) for at in range(0, len(numbered), 20)),
            ("GEOADD", f"{NUMBER}:geo", *places),
            ("PFADD", f"{NUMBER}:sketch", *range(20)),
            ("SETBIT", f"{NUMBER}:bitmap", 8 * count * size, 1),
            ("APPEND", f"{NUMBER}:string", members[0]),
        ]
        batch = Batch([*writes, *(("EXPIRE", key, DAY) for key in sorted({write[1] for write in writes}))])
        numbers = load.numbers(min(load.volume // 2 // len(batch.template), load.keys_max // (5 * count)))
        load.send(batch, numbers)
        removals = [
            ("HDEL", f"{NUMBER}:hash", *range(0, count, 2)),
            ("LTRIM", f"{NUMBER}:list", 0, count // 2),
            ("SREM", f"{NUMBER}:set", *members[::2]),
            ("ZREMRANGEBYRANK", f"{NUMBER}:zset", 0, count // 2),
            ("XTRIM", f"{NUMBER}:stream", "MAXLEN", 1),
        ]
        load.send(Batch(removals), numbers, may_reject=False)


def growing_values(load: Load) -> None:
    """Adds a few bytes to many strings and streams, which must not reserve room that is not accounted."""
    size = load.random.randrange(1000, 3000)
    names, numbers = load.new_keys(2 * size, load.volume)
    entry = load.random.randbytes(size)
    load.send(load.sets(names, size), numbers)
    load.send(Batch(("XADD", f"{name}:stream", "*", "field", entry) for name in names), numbers)
    growth = [[("APPEND", name, "0123456789"), ("XADD", f"{name}:stream", "*", "field", "more")] for name in names]
    load.send(Batch(itertools.chain.from_iterable(growth)), numbers)
    load.send(Batch(("EXPIRE", key, DAY) for name in names for key in (name, f"{name}:stream")), numbers)


def mass_expiry(load: Load):
    """Many keys expire within a moment, while other keys take their place."""
    size = load.random.randrange(200, 2000)
    names, numbers = load.new_keys(size, load.volume // 2)
    load.send(load.sets(names, size), numbers)
    load.send(Batch(("PEXPIRE", name, 200) for name in names), numbers, may_reject=False)
    names, numbers = load.new_keys(8 * size, load.volume // 2)
    load.send(load.sets(names, 8 * size), numbers)


def large_pipelines(load: Load):
    """Six clients each send their whole share before they read a reply."""
    names = keys(1024)
    load.send(load.sets(names, load.volume // 6 // len(names)), load.numbers(6), connections=6)


def scripts(load: Load):
    """Each script allocates 1/256 of the limit."""
    batch = Batch(("EVAL", SCRIPT, 1, name, load.limit // 256 // 16384, DAY) for name in keys(4))
    load.send(batch, load.numbers(load.volume * 256 // load.limit))


def overwrites_during_snapshots(load: Load):
    """Replaces the oldest data while the nodes take one snapshot after another."""

    def take_snapshots(ended):
        while True:
            for node in load.nodes:
                # BGSAVE fails while a snapshot is in progress.
                with contextlib.suppress(*UNAVAILABLE), node.client() as client:
                    client("BGSAVE")
            if ended.wait(SNAPSHOT_INTERVAL):
                return

    names, size, numbers = load.base
    batch = load.sets(names, size)
    with in_background(take_snapshots):
        load.send(batch, numbers[: 3 * load.volume // len(batch.template)])


WORKLOADS = (
    shifting_sizes,
    all_types,
    growing_values,
    mass_expiry,
    large_pipelines,
    scripts,
    overwrites_during_snapshots,
)
