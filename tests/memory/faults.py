"""What happens alongside a workload: demanding clients, and faults of one node. Each is a context manager.

A node may disconnect the demanding clients at any time.
"""

import contextlib
import signal

from harness import Client, ErrorReply, Node, encode
from load import Batch, Load, in_background

CLIENTS_PER_NODE = 16
READ_INTERVAL = 0.1
LARGE_KEY = b"large"


@contextlib.contextmanager
def connections(nodes: list[Node], request: bytes):
    """Connects to each of the nodes, and sends the request without reading its replies."""
    with contextlib.ExitStack() as stack:
        clients = []
        for node in nodes:
            with contextlib.suppress(OSError):
                clients.append(stack.enter_context(node.client()))
                clients[-1].socket.sendall(request)
        yield clients


def count_replies(clients: list[Client]) -> int:
    """Reads one reply from each client, and returns how many are not errors."""
    count = 0
    for client in clients:
        with contextlib.suppress(OSError):
            count += not isinstance(client.reply(), ErrorReply)
    return count


@contextlib.contextmanager
def stalled_subscribers(load: Load):
    """The subscribers of each node are sent twice its limit, and read nothing."""
    message = load.random.randbytes(load.random.randrange(8 << 10, 64 << 10))
    batch = Batch([("PUBLISH", "news", message)] * 16)
    numbers = range(2 * load.limit // CLIENTS_PER_NODE // len(batch.template))
    with connections(load.nodes * CLIENTS_PER_NODE, encode("SUBSCRIBE", "news")) as clients:
        load.watcher.require(count_replies(clients), "no client could subscribe")
        with in_background(lambda _: load.send(batch, numbers, connections=1)):
            yield


def write_large_value(load: Load) -> int:
    """Returns its size. A full store keeps the value that it has."""
    size = load.limit // 512
    load.send(load.sets([LARGE_KEY], size), [0], connections=1)
    return size


@contextlib.contextmanager
def slow_readers(load: Load):
    """The readers of each node request twice its limit. Half of them read slowly, and the others not at all."""
    request = encode("GET", LARGE_KEY) * (2 * load.limit // CLIENTS_PER_NODE // write_large_value(load))
    with connections(load.nodes * CLIENTS_PER_NODE, request) as clients:

        def read_slowly(ended):
            while not ended.wait(READ_INTERVAL):
                for client in clients[: len(clients) // 2]:
                    with contextlib.suppress(OSError):
                        client.socket.recv(16 << 10)

        for client in clients:
            client.socket.setblocking(False)
        with in_background(read_slowly):
            yield


@contextlib.contextmanager
def many_connections(load: Load):
    """One node gets 2,000 connections per 256 MiB, up to 8,000. Each has used its buffers once."""
    count = min(2000 * load.limit >> 28, 8000)
    with connections([load.random.choice(load.nodes)] * count, encode("ECHO", bytes(8 << 10))) as clients:
        served = count_replies(clients)
        load.watcher.require(served >= count // 2, f"only {served} of {count} connections were served")
        yield


@contextlib.contextmanager
def victim(load: Load):
    """Picks a node, which may be the leader, and keeps the clients away from it until it has caught up."""
    everyone, node = load.nodes, load.random.choice(load.nodes)
    load.nodes = [other for other in everyone if other is not node]
    yield node
    load.call("DBSIZE", node=node)
    load.nodes = everyone


@contextlib.contextmanager
def paused(node: Node):
    node.process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        node.process.send_signal(signal.SIGCONT)


@contextlib.contextmanager
def slow_node(load: Load):
    """A node runs for a fifth of the time."""
    pause = load.random.uniform(0.1, 1)
    with victim(load) as node:

        def throttle(ended):
            while not ended.wait(pause / 4):
                with paused(node):
                    ended.wait(pause)

        with in_background(throttle):
            yield


@contextlib.contextmanager
def paused_node(load: Load):
    with victim(load) as node, paused(node):
        yield


@contextlib.contextmanager
def crashed_node(load: Load):
    with victim(load) as node:
        load.watcher.crash(node)
        yield
        node.start()


CLIENTS = (stalled_subscribers, slow_readers, many_connections)
NODE_FAULTS = (slow_node, paused_node, crashed_node)
