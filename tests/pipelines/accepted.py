"""The accepted differences between the output of Redis and that of Quorate."""

import itertools

from generator import TRACKED_PREFIX
from wire import Frame

MESSAGES = (b"$message", b"$pmessage", b"$smessage")
INVALIDATION = b"$invalidate"
UNSUBSCRIPTIONS = (b"$unsubscribe", b"$punsubscribe", b"$sunsubscribe")
HELLO = b"$server"
CONFIRMATIONS = (*UNSUBSCRIPTIONS, b"$subscribe", b"$psubscribe", b"$ssubscribe", b"+RESET")


class Output:
    """A connection's replies, and its pushes, each with the number of replies before it."""

    def __init__(self, frames: list[Frame]):
        self.replies: list[Frame] = []
        self.messages: list[tuple[int, Frame]] = []
        self.invalidations: list[tuple[int, Frame]] = []
        for frame in normalised(frames):
            if kind(frame) in MESSAGES:
                self.messages.append((len(self.replies), frame))
            elif kind(frame) == INVALIDATION:
                # Quorate can invalidate another key for a write that preceded its read.
                keys = [key for key in frame[2][1:] if TRACKED_PREFIX.encode() in key]
                self.invalidations += [(len(self.replies), [*frame[:2], key]) for key in keys]
            else:
                self.replies.append(frame)

    def frames(self) -> list[Frame]:
        everything = [*self.messages, *sorted(self.invalidations), *enumerate(self.replies)]
        return [frame for _, frame in sorted(everything, key=lambda pair: pair[0])]

    def align_with(self, redis: "Output") -> None:
        """Moves late messages to their places in Redis' output. One that is early, missing or reordered still differs.

        Quorate writes the messages of a group after all its replies. Invalidations must have the places of Redis.
        """
        for index, ((due, _), (place, message)) in enumerate(zip(redis.messages, self.messages, strict=False)):
            if due < place and not any(map(is_barrier, self.replies[due:place])):
                self.messages[index] = due, message


def kind(frame: Frame) -> Frame:
    return frame[1] if isinstance(frame, list) and len(frame) > 1 else frame


def is_barrier(reply: Frame) -> bool:
    """No message may fall behind a change of subscriptions, or a change to RESP2."""
    return kind(reply) in CONFIRMATIONS or reply[:2] == [b"*", HELLO]


def with_redis_code(frame: Frame) -> Frame:
    if isinstance(frame, list):
        return list(map(with_redis_code, frame))
    return frame.replace(b"-NOPERM ACL failure in script", b"-ERR ACL failure in script")


def normalised(frames: list[Frame]) -> list[Frame]:
    """Without the details that are not compared."""
    result: list[Frame] = []
    # Redis omits this error if it has other replies to send.
    frames = [with_redis_code(frame) for frame in frames if frame[:10] != b"-WRONGPASS"]
    for name, group in itertools.groupby(frames, kind):
        run = list(group)
        if name == HELLO:
            for hello, field in itertools.product(run, (b"$version", b"$id", b"$modules")):
                hello[hello.index(field) + 1] = b"any"
        elif name in UNSUBSCRIPTIONS:
            # Without arguments, these commands follow the order of a hash table. The counts stay in place.
            for frame, channel in zip(run, sorted(frame[2] for frame in run), strict=True):
                frame[2] = channel
        result += run
    return result
