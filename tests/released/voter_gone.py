"""voter_gone.py BINARY [SET…]: whether two of a set's three voters serve all its data, if the third never returns.

Each voter is the missing one in turn. The others must raise the feature level without it, before they serve a client.
"""

import pathlib
import sys
from collections.abc import Iterator

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
from check import NUMBERS, check_sets, compare, served_too_early, start_nodes, unpacked
from harness import Servers


def without(gone: int, binary: str, found: pathlib.Path) -> Iterator[str]:
    with unpacked(found) as (work, told, expected), Servers(work) as servers:
        nodes = start_nodes(servers, binary, told, [number for number in NUMBERS if number != gone])
        yield from served_too_early(nodes, told["password"])
        for node in nodes:
            node.wait_until_ready()
            with node.client(told["password"]) as client:
                yield from (f"node {node.number}: {wrong}" for wrong in compare(client, expected))
        with nodes[0].client(told["password"]) as writer, nodes[1].client(told["password"]) as reader:
            writer("SET", "written-by-two-voters", 1)
            if reader("GET", "written-by-two-voters") != b"1":
                yield "a write through one node is missing on the other"


def check(binary: str, found: pathlib.Path) -> list[str]:
    return [f"without node {gone}: {wrong}" for gone in NUMBERS for wrong in without(gone, binary, found)]


if __name__ == "__main__":
    check_sets(check, __doc__)
