"""A TCP relay on loopback that can drop its connections, as a load balancer does."""

import contextlib
import socket
import threading


class Relay:
    """Forwards connections from `port`, which the kernel picks, to `target`. It runs until the process exits."""

    def __init__(self, target: int):
        self.target = target
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self.listener.getsockname()[1]
        self.clients: set[socket.socket] = set()
        threading.Thread(target=self.accept, daemon=True).start()

    def drop_connections(self) -> None:
        for client in self.clients.copy():
            shut_down(client)

    def accept(self) -> None:
        while True:
            client, _ = self.listener.accept()
            threading.Thread(target=self.serve, args=(client,), daemon=True).start()

    def serve(self, client: socket.socket) -> None:
        self.clients.add(client)
        with client, contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.target)) as server:
            replies = threading.Thread(target=forward, args=(server, client), daemon=True)
            replies.start()
            forward(client, server)
            replies.join()
        self.clients.remove(client)


def forward(source: socket.socket, destination: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            destination.sendall(data)
    shut_down(destination)


def shut_down(connection: socket.socket) -> None:
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
