"""Generates a pipeline from a seed: its requests, the pauses between their bytes, and its ending.

Redis' replies to a pipeline do not depend on timing, and that holds for any subset of its steps, so that a failing one
can be shortened. That excludes `BCAST`, whose invalidations Redis merges, short TTLs, and unordered replies.
"""

import enum
import hashlib
import random
from dataclasses import dataclass

from harness import encode
from harness.production import FSYNC_MS
from harness.users import PASSWORD, USER

# Has the rules of USER, and may change them.
OWNER = "owner"
DATABASES = (0, 1)
STEPS_MAX = 80
# Of keys that are read once, as {fresh}, before any write to them, as {tracked}.
TRACKED_PREFIX = "app:tracked:"
COUNT = "return(redis.call('INCR',KEYS[1]))"
# A word in braces is replaced by one of these. {value} is unique, and {large} is long too.
WORDS = {
    "{string}": ["app:s1", "app:s2"],
    "{list}": ["app:l1", "app:l2"],
    "{key}": ["app:s1", "app:s2", "app:l1", "app:l2", "app:n", "app:h", "app:z", "app:missing"],
    "{channel}": ["app:c1", "app:c2"],
    "{events}": ["__keyspace@0__:app:s1", "__keyspace@0__:app:l1", "__keyevent@0__:set", "__keyevent@1__:del"],
    "{pattern}": ["app:*", "__key*"],
    "{database}": [str(number) for number in DATABASES],
    "{protocol}": ["2", "3", "3"],
    "{user}": [USER, OWNER, OWNER],
    "{rule}": ["-set", "+set", "-get", "+get", "-incr", "+incr", "-publish", "-subscribe", "~other:*", "&other:*"],
    "{timeout}": ["0.002", "0.01"],
}
# Each template is one step. A semicolon separates its commands.
WRITES = [
    "SET {string} {value}",
    "SET {string} {value} GET EX 3600",
    "APPEND {string} {value}",
    "MSET app:s1 {value} app:s2 {value}",
    "GETDEL {string}",
    "INCR app:n",
    "RPUSH {list} {value} {value}",
    "LPOP {list}",
    "LMOVE app:l1 app:l2 LEFT RIGHT",
    "HSET app:h field {value}",
    "ZINCRBY app:z 1.5 member",
    "DEL {key}",
    "EXPIRE {key} 3600",
]
# These also run inside transactions.
DATA = {
    "writes": WRITES,
    "reads": [
        "GET {string}",
        "GET app:n",
        "MGET {key} {key}",
        "EXISTS {key}",
        "LRANGE {list} 0 -1",
        "HGETALL app:h",
        "ZSCORE app:z member",
        "DBSIZE",
    ],
    "no-ops": [
        "SET {string} {value} NX",
        "SET {string} {value} XX",
        "RPOP {list}",
        "RPOP app:missing",
        "HDEL app:h field",
        "EXPIRE app:missing 3600",
    ],
    "large": ["SET {string} {large}", "SET app:s1 {large}; GET app:s1", "RPUSH {list} {large}", "ECHO {large}"],
    "errors": ["INCR {string}", "LPUSH app:n {value}", "SET {string}", "SET {string} 1 EX 0", "UNKNOWN", "SELECT 999"],
    "denials": ["SET other:s {value}", "GET other:s", "PUBLISH other:c {value}", "FLUSHALL"],
    "scripts": [
        f"EVAL {COUNT} 1 app:n",
        f"EVALSHA {hashlib.sha1(COUNT.encode()).hexdigest()} 1 app:n",
        f"SCRIPT LOAD {COUNT}",
        "EVAL return(redis.call('RPOP',KEYS[1])) 1 {list}",
        "EVAL return(redis.call('GET',KEYS[1])) 1 {string}",
        "EVAL_RO return(redis.call('LLEN',KEYS[1])) 1 {list}",
        "EVAL return(redis.call('PUBLISH',ARGV[1],ARGV[2])) 0 {channel} {value}",
        "EVAL redis.call('SET',KEYS[1],ARGV[1])return(redis.error_reply('FAILED')) 1 {string} {value}",
    ],
    "databases": ["SELECT {database}"],
    "pings": ["PING", "PING {value}", "ECHO {value}"],
    "messages": ["PUBLISH {channel} {value}", "SPUBLISH {channel} {value}", "PUBSUB NUMSUB {channel}"],
    "blocking": [
        "BLPOP {list} {list} {timeout}",
        "RPUSH app:l1 {value}; BRPOP app:l1 {timeout}",
        "BLMOVE app:l1 app:l2 LEFT RIGHT {timeout}",
        "BZPOPMIN app:z {timeout}",
        "XREAD BLOCK 2 STREAMS app:missing $",
    ],
}
# {commands} stands for a few steps of DATA.
FAMILIES = DATA | {
    "transactions": [*["MULTI; {commands}; EXEC"] * 6, "MULTI; {commands}; DISCARD", "MULTI; EXEC", "EXEC", "DISCARD"],
    "watches": ["WATCH {key}", "UNWATCH", "WATCH {key} {key}; {commands}; MULTI; {commands}; EXEC"],
    "logins": [
        "HELLO {protocol}",
        f"HELLO {{protocol}} AUTH {{user}} {PASSWORD}",
        f"AUTH {{user}} {PASSWORD}",
        "AUTH {user} wrong",
        "ACL WHOAMI",
        "CLIENT SETNAME {value}",
        "CLIENT GETNAME",
        f"RESET; HELLO {{protocol}} AUTH {{user}} {PASSWORD}",
        f"SET app:s1 {{large}}; GET app:s1; RESET; AUTH {{user}} {PASSWORD}",
        f"RESET; INCR app:n; AUTH {{user}} {PASSWORD}",
        f"MULTI; {{commands}}; RESET; AUTH {{user}} {PASSWORD}",
    ],
    "replies": ["CLIENT REPLY SKIP; {commands}", "CLIENT REPLY OFF; {commands}; CLIENT REPLY ON", "CLIENT REPLY ON"],
    "subscriptions": [
        "SUBSCRIBE {channel}",
        "SUBSCRIBE {channel} {channel}; PUBLISH {channel} {value}",
        "SUBSCRIBE {channel} other:c",
        "PSUBSCRIBE app:*; PUBLISH {channel} {value}",
        "SSUBSCRIBE {channel}; SPUBLISH {channel} {value}",
        "UNSUBSCRIBE {channel}",
        "UNSUBSCRIBE {channel} {channel}; PUBLISH {channel} {value}",
        "PUNSUBSCRIBE {pattern}",
        "SUNSUBSCRIBE {channel}",
        *["UNSUBSCRIBE; PUNSUBSCRIBE; SUNSUBSCRIBE"] * 3,
    ],
    "notifications": ["SUBSCRIBE {events}", "PSUBSCRIBE __key*", "UNSUBSCRIBE {events}", "PUNSUBSCRIBE; UNSUBSCRIBE"],
    "tracking": [
        "CLIENT TRACKING ON",
        "CLIENT TRACKING ON; GET {fresh}; SET {tracked} {value}",
        "MGET {fresh} {key}; {commands}; SET {tracked} {value}",
        "MULTI; GET {fresh}; SET {tracked} {value}; EXEC",
        "GET {fresh}",
        "SET {tracked} {value}",
        "CLIENT TRACKING ON NOLOOP",
        "CLIENT TRACKING ON OPTIN",
        "CLIENT CACHING YES; GET {fresh}",
        "CLIENT TRACKING OFF",
    ],
    "users": [
        f"ACL SETUSER {OWNER} {{rule}}",
        f"ACL SETUSER {OWNER} resetkeys; {{commands}}; ACL SETUSER {OWNER} ~app:*",
    ],
}
# Follows an ending, and must not run.
UNREACHED = encode("SET", "app:unreached", 1)


class Ending(enum.Enum):
    """The last bytes that the client sends. The server then closes the connection."""

    QUIT = encode("QUIT") + UNREACHED
    PROTOCOL_ERROR = b"*1\r\n?\r\n" + UNREACHED
    HALF_CLOSE = b""
    # In the middle of a request, and with TLS, without `close_notify`.
    ABRUPT_HALF_CLOSE = UNREACHED[:-3]

    def is_half_close(self) -> bool:
        return self in (Ending.HALF_CLOSE, Ending.ABRUPT_HALF_CLOSE)


@dataclass(frozen=True)
class Step:
    commands: list[list[str]]
    # The seconds to wait, by the number of bytes sent before.
    pauses: dict[int, float]

    def encoded(self) -> bytes:
        return b"".join(encode(*command) for command in self.commands)


@dataclass(frozen=True)
class Pipeline:
    login: Step
    steps: list[Step]
    ending: Ending
    has_tls: bool
    is_on_leader: bool
    has_notifications: bool

    def all_steps(self) -> list[Step]:
        return [self.login, *self.steps]


class Generator:
    """Each seed uses a random subset of the families, so that rare combinations are frequent in some pipelines."""

    def __init__(self, seed: int):
        self.seed, self.rng, self.values, self.tracked = seed, random.Random(seed), 0, 0
        self.ending = self.rng.choice([Ending.QUIT, Ending.PROTOCOL_ERROR, *Ending])
        families = self.rng.sample(list(FAMILIES), self.rng.choice([2, 4, 8, len(FAMILIES)]))
        # Both servers take a blocked client that half-closes for gone, at a time that the pauses decide.
        if self.ending.is_half_close() and "blocking" in families:
            families.remove("blocking")
        self.families = families + ["writes"] * (1 + len(families) // 4)
        self.pause_probability = self.rng.choice([0, 0.1, 0.3, 0.6])

    def pipeline(self) -> Pipeline:
        user = OWNER if "users" in self.families else USER
        login = self.step(f"HELLO {{protocol}} AUTH {user} {PASSWORD}")
        steps = [self.step(self.template(self.families)) for _ in range(self.rng.randint(1, STEPS_MAX))]
        has_tls, is_on_leader = bool(self.seed & 1), bool(self.seed & 2)
        return Pipeline(login, steps, self.ending, has_tls, is_on_leader, "notifications" in self.families)

    def template(self, families: list[str]) -> str:
        return self.rng.choice(FAMILIES[self.rng.choice(families)])

    def step(self, template: str) -> Step:
        step = Step(self.commands(template), {})
        size = len(step.encoded())
        while self.rng.random() < self.pause_probability:
            offset = self.rng.choice([size, self.rng.randint(1, size)])
            step.pauses[offset] = self.rng.uniform(0, self.rng.choice([0.2, 1, 3]) * FSYNC_MS / 1000)
        return step

    def commands(self, template: str) -> list[list[str]]:
        commands = []
        for command in template.split("; "):
            if command == "{commands}":
                for _ in range(self.rng.randint(1, 4)):
                    commands += self.commands(self.template([name for name in self.families if name in DATA]))
            else:
                commands.append([self.word(word) for word in command.split()])
                # No invalidation is due for the reads before these, but Redis sends one if tracking is on again.
                self.tracked += command in ("RESET", "CLIENT TRACKING OFF")
        return commands

    def word(self, word: str) -> str:
        if word in ("{fresh}", "{tracked}"):
            self.tracked += word == "{fresh}"
            return f"{TRACKED_PREFIX}{self.tracked}"
        if word in ("{value}", "{large}"):
            self.values += 1
            return f"v{self.values}".ljust(int(2 ** self.rng.uniform(10, 20.5)) if word == "{large}" else 0, "x")
        return self.rng.choice(WORDS[word]) if word in WORDS else word
