"""What a cluster holds, as lines that a person can read and that every version writes alike.

A line has: database, key, type, expiry (Unix time in milliseconds, or -), encoding, content.
What is no key has - for its database: users, settings that were changed, libraries of functions, scripts.
"""

import hashlib

from harness import Client

# Keys that expire before 2099 are not looked at: whether they are there depends on the day.
LATER = 4_070_908_800_000
SHOWN = 400
ESCAPES = {byte: f"\\x{byte:02x}" for byte in range(256) if not 31 < byte < 127 or byte in b'\\"'}


def text(value) -> str:
    """Bytes as they are, but for what cannot be printed; with quotes where there are spaces. Lists in brackets."""
    if isinstance(value, bytes):
        plain = value.decode("latin-1").translate(ESCAPES)
        return plain if plain and " " not in plain else f'"{plain}"'
    if isinstance(value, (list, tuple)):
        return "[" + " ".join(text(part) for part in value) + "]"
    return str(value)


def short(value) -> str:
    return abbreviated(text(value))


def abbreviated(whole: str) -> str:
    """Replaces a long text with its start and its digest."""
    if len(whole) <= SHOWN:
        return whole
    digest = hashlib.sha256(whole.encode()).hexdigest()
    return f"{whole[:60]}… {len(whole)} characters, sha256 {digest}"


def parse(line: str) -> tuple:
    """Reads a line of `expect.tsv`. Some sets spell out values that are longer than `SHOWN`."""
    *head, content = line.split("\t")
    return (*head, content if head[2] in ("user", "setting") else abbreviated(content))


def pairs(flat: list) -> list:
    return sorted(zip(flat[::2], flat[1::2]))


def stream(told: list) -> list:
    """All entries, and all groups with what is pending; not how its nodes are laid out."""
    return [[name, value] for name, value in pairs(told) if not name.startswith(b"radix-tree")]


# How a value of each type is asked for, and what is made of the reply.
READING = {
    b"string": (("GET",), (), lambda reply: reply),
    b"list": (("LRANGE",), (0, -1), lambda reply: reply),
    b"set": (("SMEMBERS",), (), sorted),
    b"hash": (("HGETALL",), (), pairs),
    b"zset": (("ZRANGE",), (0, -1, "WITHSCORES"), lambda reply: reply),
    b"stream": (("XINFO", "STREAM"), ("FULL", "COUNT", 0), stream),
}


def keys(client: Client):
    """Of each database, sorted."""
    for database in range(16):
        client("SELECT", database)
        found = sorted(client("KEYS", "*"))
        expiries = client.pipeline([("PEXPIRETIME", key) for key in found])
        kept = [(key, expiry) for key, expiry in zip(found, expiries) if expiry == -1 or expiry >= LATER]
        kinds = client.pipeline([("TYPE", key) for key, _ in kept])
        encodings = client.pipeline([("OBJECT", "ENCODING", key) for key, _ in kept])
        replies = client.pipeline([(*READING[kind][0], key, *READING[kind][1]) for kind, (key, _) in zip(kinds, kept)])
        for (key, expiry), kind, encoding, reply in zip(kept, kinds, encodings, replies):
            at = str(expiry) if expiry > 0 else "-"
            value = READING[kind][2](reply)
            if kind == b"hash" and b"hash:timed" in key:
                value = [value, client("HPEXPIRETIME", key, "FIELDS", len(value), *(field for field, _ in value))]
            yield str(database), text(key), kind.decode(), at, encoding.decode(), short(value)
    client("SELECT", 0)


def others(client: Client, settings, scripts):
    """Users, the named settings, libraries, and which of the scripts with these digests are known."""
    for user in sorted(client("ACL", "LIST")):
        yield "-", user.split()[1].decode(), "user", "-", "-", text(user)
    for name in sorted(settings):
        yield "-", name, "setting", "-", "-", text(client("CONFIG", "GET", name)[1])
    for library in sorted(client("FUNCTION", "LIST", "WITHCODE")):
        yield "-", text(library[1]), "library", "-", "-", short(library)
    for digest in sorted(scripts):
        yield "-", digest, "script", "-", "-", str(client("SCRIPT", "EXISTS", digest)[0])


def title_of(database: str, name: str, kind: str = "") -> str:
    """What a difference begins with."""
    return f"database {database}, {name}" if database != "-" else f"{kind} {name}"


def differences(expected: list, found: list, encodings: bool = True):
    """Sentences that name what is not as expected."""
    wanted, there = ({row[:2] + row[2:3] * (row[0] == "-"): row for row in rows} for rows in (expected, found))
    for name in sorted(wanted.keys() | there.keys()):
        old, new = wanted.get(name), there.get(name)
        what = title_of(*name)
        if not new:
            yield f"{what}: lost"
        elif not old:
            yield f"{what}: was not there"
        else:
            for title, was, now in zip(("type", "expiry", "encoding", "content"), old[2:], new[2:]):
                if was != now and (encodings or title != "encoding"):
                    yield f"{what}: {title} was {was[:300]}\n    and is {now[:300]}"
