"""A drive with a volatile write cache, as an NBD server for qemu.

Killing qemu drops only the guest's page cache, which direct I/O bypasses even without a flush. This drive also loses
the sectors that were written since its last flush.
"""

import concurrent.futures
import contextlib
import mmap
import pathlib
import random
import socket
import struct
from typing import BinaryIO, Self

SECTOR_BYTES = 512
CONNECT_TIMEOUT = 120
# NBD's oldstyle handshake, which has no negotiation.
GREETING, REQUEST, REPLY = struct.Struct(">8sQQI124x"), struct.Struct(">6xHQQI"), struct.Struct(">I4xQ")
GREETING_MAGIC, REPLY_MAGIC = 0x420281861253, 0x67446698
HAS_FLAGS, SEND_FLUSH = 1, 4
READ, WRITE, FLUSH = 0, 1, 3


class Drive:
    """Serves an image for one boot. qemu must have exited before the `with` block ends."""

    def __init__(self, image: pathlib.Path):
        self.socket = image.with_suffix(".socket")
        with image.open("r+b") as file:
            self.content = mmap.mmap(file.fileno(), 0)
        # The durable content of each sector in the write cache, by its offset.
        self.cached: dict[int, bytes] = {}
        self.flushes = 0
        self.fatal_flush: int | None = None
        self.listener = socket.create_server(str(self.socket), family=socket.AF_UNIX)
        self.listener.settimeout(CONNECT_TIMEOUT)
        self.connection: socket.socket | None = None
        self.server = concurrent.futures.ThreadPoolExecutor(1).submit(self._accept)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.listener.close()
        self.socket.unlink()
        self.server.result()
        if self.connection:
            self.connection.close()
        self.content.close()

    def hang_after(self, flushes: int) -> None:
        """Completes this many more flushes. The next one and all later requests get no reply."""
        self.fatal_flush = self.flushes + flushes

    def has_stopped(self) -> bool:
        return self.server.done()

    def lose_cache(self, share: float, rng: random.Random) -> None:
        """Once the drive has stopped, reverts this share of the cached sectors."""
        self.server.result()
        for offset, durable in self.cached.items():
            if rng.random() < share:
                self.content[offset : offset + SECTOR_BYTES] = durable

    def _accept(self) -> None:
        # The connection stays open after a hang: closing it would give the guest I/O errors.
        self.connection, _ = self.listener.accept()
        with contextlib.suppress(ConnectionError), self.connection.makefile("rb") as requests:
            self._serve(self.connection, requests)

    def _serve(self, connection: socket.socket, requests: BinaryIO) -> None:
        connection.sendall(GREETING.pack(b"NBDMAGIC", GREETING_MAGIC, len(self.content), HAS_FLAGS | SEND_FLUSH))
        while len(request := requests.read(REQUEST.size)) == REQUEST.size:
            kind, handle, offset, length = REQUEST.unpack(request)
            reply = REPLY.pack(REPLY_MAGIC, handle)
            if kind == READ:
                reply += self.content[offset : offset + length]
            elif kind == WRITE:
                data = requests.read(length)
                if len(data) < length:
                    return
                for sector in range(offset, offset + length, SECTOR_BYTES):
                    self.cached.setdefault(sector, self.content[sector : sector + SECTOR_BYTES])
                self.content[offset : offset + length] = data
            elif kind == FLUSH and (self.fatal_flush is None or self.flushes < self.fatal_flush):
                self.flushes += 1
                self.cached.clear()
            else:
                # The fatal flush, or a disconnect.
                return
            connection.sendall(reply)
