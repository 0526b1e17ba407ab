"""What the Python programs share. ../outages.py describes the roles and their output."""

import os
import sys
import time
from collections.abc import Callable

# In seconds: after WATCH, so that an outage is likely to begin there, and after an error.
PAUSE = 0.2
LOGIN = {"username": os.environ["APP_USER"], "password": os.environ["APP_PASSWORD"]}


def wait_for_start() -> None:
    print("loaded", flush=True)
    sys.stdin.readline()


def report(error: Exception) -> None:
    print(f"{type(error).__name__}: {error}", file=sys.stderr, flush=True)


def attempt(step: Callable[[], object], errors: tuple[type[Exception], ...]) -> bool:
    """Returns whether the step ran without one of these errors."""
    try:
        step()
    except errors as error:
        report(error)
        time.sleep(PAUSE)
        return False
    return True
