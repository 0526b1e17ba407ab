"""Waiting for a condition."""

import time
import urllib.error
from collections.abc import Callable
from typing import Any

from .client import ErrorReply

# In seconds. Generous, for a debug build on a busy machine.
TIMEOUT = 90
POLL_INTERVAL = 0.05
# The errors of a server that is starting, or that has no leader.
UNAVAILABLE = (OSError, ErrorReply)


class Failed(Exception):
    """A check has failed."""


def until(
    what: str,
    condition: Callable[[], Any],
    timeout: float = TIMEOUT,
    retry: tuple[type[Exception], ...] = (),
    explain: Callable[[], object] | None = None,
) -> Any:
    """Polls until `condition` returns a true value, and returns that value.

    `what` completes "waiting for …". An exception ends the wait, unless its type is in `retry`. After a timeout,
    `explain` adds details to the message.
    """
    deadline, last_error = time.monotonic() + timeout, ""
    while True:
        try:
            if value := condition():
                return value
        except retry as error:
            body = f" {error.read().decode()}" if isinstance(error, urllib.error.HTTPError) else ""
            last_error = f"; last error: {error}{body}"
        if time.monotonic() > deadline:
            details = f"\n{explain()}" if explain else ""
            raise Failed(f"timed out after {timeout:g} s waiting for {what}{last_error}{details}")
        time.sleep(POLL_INTERVAL)
