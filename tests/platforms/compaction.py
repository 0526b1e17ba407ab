"""compaction.py BINARY: deleting most values frees their pages, at sizes that share pages only on arm64."""

import re
import sys

from harness import Client, Cluster, Servers, until

DATA_BYTES = 80_000_000
# In seconds.
TIMEOUT = 180


def active_bytes(client: Client) -> int:
    return int(re.findall(rb"allocator_active:(\d+)", client("INFO", "memory"))[0])


def check(client: Client, value_bytes: int) -> None:
    keys = [f"{value_bytes}:{number}" for number in range(DATA_BYTES // value_bytes)]
    # Unlike SET, this keeps the log small.
    client.pipeline([("SETRANGE", key, value_bytes - 1, "x") for key in keys])
    full = active_bytes(client)
    client("DEL", *(key for number, key in enumerate(keys) if number % 4))
    until(
        f"values of {value_bytes} bytes to be compacted",
        lambda: active_bytes(client) < full - DATA_BYTES * 0.6,
        TIMEOUT,
        explain=lambda: f"allocator_active was {full}, and is {active_bytes(client)}",
    )
    print(
        f"ok: values of {value_bytes} bytes: allocator_active fell from {full >> 20} to {active_bytes(client) >> 20} MiB"
    )


def main(binary: str) -> None:
    for value_bytes in (20_000, 220_000):
        with Servers() as servers, Cluster(servers, binary, size=1).leader().client(timeout=TIMEOUT) as client:
            check(client, value_bytes)


if __name__ == "__main__":
    main(*sys.argv[1:])
