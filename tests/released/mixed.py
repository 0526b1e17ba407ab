"""mixed.py OLD NEW: nodes of OLD and NEW apply the same log to the same data, also where NEW corrects a result.

Each node serves reads from its own data, so a correction that lacks a feature level makes their replies differ.
"""

import pathlib
import sys
from collections.abc import Callable

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from harness import Client, Cluster, Failed, Servers, until

HIGHEST_ID = f"{2**64 - 1}-{2**64 - 1}"
FAR_FUTURE_ID = f"{2**50}-0"


def retain_a_message_twice(client: Client, key: str) -> Callable[[str], bytes]:
    """Leaves the messages `first`, `repeated` (expired) and `repeated`. Returns a function that sends another."""

    def send(message: str) -> bytes:
        return client("XADD", key, "IDMP", "producer", message, "*", "field", "value")

    def set_last_id(last: str) -> None:
        client("XTRIM", key, "MAXLEN", 0)
        client("XSETID", key, last)

    client("XGROUP", "CREATE", key, "group", 0, "MKSTREAM")
    client("XCFGSET", key, "IDMP-DURATION", 1, "IDMP-MAXSIZE", 3)
    set_last_id(FAR_FUTURE_ID)
    send("first")
    set_last_id("0-0")
    expiring = send("repeated")
    set_last_id(FAR_FUTURE_ID)
    until("the message to expire", lambda: send("repeated") != expiring)
    return send


def repeated_message(client: Client, key: str) -> None:
    send = retain_a_message_twice(client, key)
    for message in ("third", "fourth", "repeated"):
        send(message)


def stored_dump(client: Client, key: str) -> None:
    retain_a_message_twice(client, key)
    client("EVAL", "return redis.call('XADD', KEYS[1], '*', 'dump', redis.call('DUMP', KEYS[1]))", 1, key)


def claimed_highest_id(client: Client, key: str) -> None:
    client("XADD", key, HIGHEST_ID, "field", "value")
    client("XGROUP", "CREATE", key, "group", 0)
    for _ in range(2):
        client("XREADGROUP", "GROUP", "group", "consumer", "CLAIM", 0, "STREAMS", key, ">")


def main(old: str, new: str) -> None:
    with Servers() as servers:
        nodes = Cluster(servers, old)
        nodes.wait_until_ready()
        upgraded = nodes[3]
        upgraded.stop()
        upgraded.command[0] = new
        upgraded.start()
        nodes.wait_until_ready()
        diverged = []
        for write in (repeated_message, stored_dump, claimed_highest_id):
            key = write.__name__
            with upgraded.client() as on_new, nodes[1].client() as on_old:
                write(on_new, key)
                before, after = (client("XINFO", "STREAM", key, "FULL") for client in (on_old, on_new))
            if before != after:
                diverged.append(f"{key}: the old node has {before}, and the new one {after}")
        if diverged:
            raise Failed("\n".join(diverged))
        print("ok: old and new nodes have the same data")


if __name__ == "__main__":
    main(*sys.argv[1:])
