#!/usr/bin/env python3
"""CPU time of common Lua idioms per Quorate node, compared with Redis, at two sizes.

    benches/scripts/idioms.py [--quorate target/dist/quorate] [--redis redis-server] [--port 7201] [IDIOM...]

Starts a Redis without persistence and three nodes on loopback. Each idiom runs on n and on 4n items; its setup is
measured separately and subtracted. "Growth" is the time at 4n divided by the time at n: 4 is linear, 16 quadratic.
Exits with 1 if an idiom misses the target: at most 3 times Redis' CPU time, growing no faster than in Redis. The
known misses in `ACCEPTED_RATIOS` have their own limits.
"""

import argparse
import collections
import pathlib
import statistics
import sys
import time
from dataclasses import dataclass

sys.path += [str(pathlib.Path(__file__).resolve().parents[2] / name) for name in ("benches", "tests")]
from harness import UNAVAILABLE, ErrorReply, call, until
from servers import START_TIMEOUT, Testbed, rounded, table

RATIO_MAX = 3.0
# About twice the highest ratio that a release check has measured. `^` is correctly rounded, and `next` sorts the keys.
ACCEPTED_RATIOS = {"power": 20, "next, is empty": 8, "string keys": 4}
# Growth counts as faster only beyond this factor, which covers noise and CPU cache effects.
GROWTH_TOLERANCE = 1.5
SCALE = 4
# Each measurement repeats the idiom until Redis needs at least this many seconds.
SAMPLE_SECONDS = 0.02
# An idiom that misses its target gets this many more rounds, which average out changes of the CPU's speed.
MISS_ROUNDS = 12

LIST = "local list = {} for i = 1, n do list[i] = i * 7919 % n end"
WORDS = "local words = {} for i = 1, n do words[i] = 'word' .. i * 7919 % n end"
MAP = "local map = {} for i = 1, n do map['key:' .. i] = i end"
TEXT = WORDS + " local text = table.concat(words, ' ')"
JOB = (
    "local job = {class = 'Mailer', id = 12345, at = 1700000000.5, retry = true, args = {1, 'a@example.org', {x = 1}}}"
)
QUEUE = "redis.call('DEL', KEYS[1]) for i = 1, n do redis.call('RPUSH', KEYS[1], 'item' .. i) end"


def each(statement: str) -> str:
    return f"for i = 1, n do {statement} end"


# Name: n, setup, work.
IDIOMS: dict[str, tuple[int, str, str]] = {
    "arithmetic": (20_000, "local x = 0", each("x = (x + i * 2) % 1000")),
    "power": (5000, "local x", each("x = 1.01 ^ (i % 100)")),
    "function call": (10_000, "local function f(a) return a end", each("f(i)")),
    "closure": (5000, "", each("local f = function() return i end")),
    "small table": (5000, "", each("local t = {i, x = i}")),
    "varargs": (5000, "local function f(...) return select('#', ...) end", each("f(i, i, i)")),
    "metatable": (5000, "local meta = {__index = {x = 1}}", each("local x = setmetatable({}, meta).x")),
    "pcall": (5000, "local function f() end", each("pcall(f)")),
    "pcall(error)": (2000, "", each("pcall(error, 'failed')")),
    "coroutine": (5000, "local f = coroutine.wrap(function() while true do coroutine.yield() end end)", each("f()")),
    "loadstring": (200, "", each("loadstring('return ' .. i)()")),
    "ipairs": (5000, LIST, "for i, v in ipairs(list) do end"),
    "pairs": (5000, MAP, "for k, v in pairs(map) do end"),
    "next, traversal": (5000, MAP, "local k = next(map) while k do k = next(map, k) end"),
    "next, is empty": (5000, MAP, each("local is_empty = next(map) == nil")),
    "next, drain": (1000, "", MAP + " local k = next(map) while k do map[k] = nil k = next(map) end"),
    "string keys": (5000, WORDS, "local t = {} " + each("t[words[i]] = i")),
    "table.insert, end": (5000, "", "local t = {} " + each("table.insert(t, i)")),
    "table.insert, front": (500, "", "local t = {} " + each("table.insert(t, 1, i)")),
    "table.remove, end": (5000, "", LIST + " " + each("table.remove(list)")),
    "table.remove, front": (500, "", LIST + " " + each("table.remove(list, 1)")),
    "table.concat": (5000, WORDS, "table.concat(words, ',')"),
    "table.sort, numbers": (5000, "", LIST + " table.sort(list)"),
    "table.sort, strings": (2000, WORDS, "local t = {} " + each("t[i] = words[i]") + " table.sort(t)"),
    "table.sort, function": (2000, "", LIST + " table.sort(list, function(a, b) return a > b end)"),
    "table.maxn": (5000, LIST, "table.maxn(list)"),
    "unpack": (1500, LIST, "local copy = {unpack(list)}"),
    ".., short": (5000, "", each("local key = 'user:' .. i .. ':name'")),
    ".., accumulate": (500, WORDS, "local s = '' " + each("s = s .. words[i] .. ','")),
    # The length varies by repetition. Otherwise, most results at n would still be interned, but only half of those at 4n.
    "string.sub": (5000, TEXT, each("text:sub(i, i + 8 + _ % 16)")),
    "string.byte, char": (5000, TEXT, each("string.char(text:byte(i))")),
    "string.upper": (5000, TEXT, "text:upper()"),
    "string.reverse": (5000, TEXT, "text:reverse()"),
    "string.rep": (5000, "", "string.rep('abc', n)"),
    "string.format": (2000, "", each("string.format('%s:%d:%.2f', 'key', i, i / 3)")),
    "string.find, plain": (5000, TEXT, "local at = 0 while at do at = text:find(' ', at + 1, true) end"),
    "string.match": (2000, WORDS, each("words[i]:match('^(%a+)(%d+)$')")),
    "string.gmatch": (2000, TEXT, "for word in text:gmatch('%S+') do end"),
    "string.gsub": (2000, TEXT, "text:gsub('%d+', '<%0>')"),
    "string.gsub, function": (2000, TEXT, "text:gsub('%w+', function(word) return word end)"),
    "tostring": (2000, "", each("tostring(i)")),
    "tonumber": (5000, "", each("tonumber('12345.5')")),
    "math.floor, max": (5000, "", each("math.max(math.floor(i / 3), 7)")),
    "math.random": (5000, "", each("math.random(100)")),
    "math.log, exp": (5000, "", each("math.exp(math.log(i))")),
    "bit": (5000, "", each("bit.band(bit.lshift(i, 3), 255)")),
    "bit.tohex": (5000, "", each("bit.tohex(i)")),
    "struct": (2000, "", each("struct.unpack('>I4d', struct.pack('>I4d', i, i))")),
    "cjson.encode, job": (500, JOB, each("cjson.encode(job)")),
    "cjson.decode, job": (500, JOB + " local text = cjson.encode(job)", each("cjson.decode(text)")),
    "cjson.encode, array": (5000, WORDS, "cjson.encode(words)"),
    "cjson.encode, object": (5000, MAP, "cjson.encode(map)"),
    "cjson.decode, object": (5000, MAP + " local text = cjson.encode(map)", "cjson.decode(text)"),
    "cmsgpack.pack, job": (500, JOB, each("cmsgpack.pack(job)")),
    "cmsgpack.unpack, job": (500, JOB + " local bytes = cmsgpack.pack(job)", each("cmsgpack.unpack(bytes)")),
    "cmsgpack.pack, map": (5000, MAP, "cmsgpack.pack(map)"),
    "redis.sha1hex, short": (1000, WORDS, each("redis.sha1hex(words[i])")),
    "redis.sha1hex, long": (5000, TEXT, "redis.sha1hex(text)"),
    "redis.call GET": (1000, "redis.call('SET', KEYS[1], 'value')", each("redis.call('GET', KEYS[1])")),
    "redis.call SET": (1000, "", each("redis.call('SET', KEYS[1], i)")),
    "redis.call HSET": (1000, WORDS + " redis.call('DEL', KEYS[1])", each("redis.call('HSET', KEYS[1], words[i], i)")),
    "redis.call LRANGE": (2000, QUEUE, "redis.call('LRANGE', KEYS[1], 0, -1)"),
    "redis.pcall, error": (1000, "redis.call('SET', KEYS[1], 'value')", each("redis.pcall('INCR', KEYS[1])")),
}


def wait_for_reply(what: str, port: int, *command: object) -> None:
    until(what, lambda: call(port, *command, timeout=2) is not None, START_TIMEOUT, UNAVAILABLE)


@dataclass
class Target:
    """A Redis or a cluster: the port for clients, and the processes that run each script."""

    port: int
    pids: list[int]

    def cpu_seconds(self) -> float:
        # The id of a process's CPU clock, as clock_getcpuclockid(3) computes it on Linux.
        return sum(time.clock_gettime(~pid << 3 | 2) for pid in self.pids) / len(self.pids)

    def run(self, script: str, others: list[int]) -> float:
        """CPU seconds per process, once the nodes at the other ports have applied the script too."""
        before = self.cpu_seconds()
        if (reply := call(self.port, "EVAL", script, 1, "key", timeout=None)) != 1:
            raise ErrorReply(f"expected 1, got {reply!r}")
        for port in others:
            wait_for_reply("a follower to apply the script", port, "EXISTS", "key")
        return self.cpu_seconds() - before


def script_of(name: str, size: int, repeats: int) -> str:
    _, setup, work = IDIOMS[name]
    return f"local n = {size} {setup} for _ = 1, {repeats} do {work} end return 1"


def calibrate(name: str, size: int, redis: Target) -> int:
    """The repetitions that take Redis a sample's time, and longer than the setup."""
    setup = min(redis.run(script_of(name, size, 0), []) for _ in range(2))
    repeats = 1
    while redis.run(script_of(name, size, repeats), []) < SAMPLE_SECONDS + 2 * setup:
        repeats *= 2
    return repeats


def compare(name: str, redis: Target, quorate: Target, followers: list[int], rounds: int) -> list[str]:
    """One row of the table. A time is the mean of the rounds, in which the servers and the sizes take turns."""
    n = IDIOMS[name][0]
    repeats = {size: calibrate(name, size, redis) for size in (n, SCALE * n)}
    runs = [(size, count) for size in repeats for count in (0, repeats[size])]
    samples: dict[tuple[int, int, int], list[float]] = collections.defaultdict(list)

    def seconds(target: Target) -> list[float]:
        """Of one repetition at each size, without the setup."""
        mean = {run: statistics.fmean(samples[target.port, *run]) for run in runs}
        return [max(mean[size, count] - mean[size, 0], 1e-9) / count for size, count in repeats.items()]

    for more_rounds in (rounds, MISS_ROUNDS):
        for size, count in runs * more_rounds:
            script = script_of(name, size, count)
            samples[redis.port, size, count].append(redis.run(script, []))
            try:
                samples[quorate.port, size, count].append(quorate.run(script, followers))
            except ErrorReply as error:
                return [name, str(n), "", "", "", "", "", f"missed: {error}"]
        cells = judge(name, seconds(redis), seconds(quorate))
        if cells[-1] != "missed":
            break
    return [name, str(n), *cells]


def judge(name: str, theirs: list[float], ours: list[float]) -> list[str]:
    """The figures and the verdict for Redis' and Quorate's times at both sizes."""
    ratios = [a / b for a, b in zip(ours, theirs, strict=True)]
    growths = [times[1] / times[0] for times in (theirs, ours)]
    # The time of an idiom that beats Redis can be lost in the noise of its setup, and so can its growth.
    grows_faster = ratios[1] > 1 and growths[1] > max(growths[0], SCALE) * GROWTH_TOLERANCE
    is_met = max(ratios) <= RATIO_MAX and not grows_faster
    miss = "accepted" if max(ratios) <= ACCEPTED_RATIOS.get(name, 0) else "missed"
    numbers = [f"{theirs[0] * 1e6:.0f}", *(f"{ratio:.2f}" for ratio in ratios), *(f"{each:.1f}" for each in growths)]
    return [*numbers, "met" if is_met else miss]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", default="target/dist/quorate")
    parser.add_argument("--redis", default="redis-server")
    parser.add_argument("--port", type=int, default=7201)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("idioms", nargs="*", metavar="IDIOM", help="measure only idioms whose name contains this")
    options = parser.parse_args()
    names = [name for name in IDIOMS if not options.idioms or any(part in name for part in options.idioms)]
    with Testbed() as servers:
        redis = Target(options.port, [servers.redis(options.port, program=options.redis).pid])
        nodes = servers.cluster(options.quorate, options.port + 1).roles()
        leader, *followers = (node.port for node in nodes)
        quorate = Target(leader, [node.pid for node in nodes])
        wait_for_reply("feature level 5", leader, "EVAL", "return server and 1", 0)
        rows = [compare(name, redis, quorate, followers, options.rounds) for name in names]
    head = ["idiom", "n", "Redis at n, µs", "ratio at n", "ratio at 4n", "growth, Redis", "growth, Quorate", "target"]
    print(table(head, rows))
    if ratios := [float(ratio) for row in rows for ratio in row[3:5] if ratio]:
        print(f"\nThe median ratio of {len(rows)} idioms, over both sizes, is {rounded(statistics.median(ratios))}.")
    # An idiom that fails has the error in this cell.
    if missed := [row[0] for row in rows if row[-1] not in ("met", "accepted")]:
        sys.exit(f"these idioms miss the target: {'; '.join(missed)}")


if __name__ == "__main__":
    main()
