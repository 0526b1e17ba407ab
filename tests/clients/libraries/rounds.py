"""What the Python programs do: numbers are put into a set one after the other, and counted after each.

A number that was acknowledged is printed. An error is told, and the same number put in again: a set takes it once.
"""

import os
import sys
import time

# Between two numbers, in seconds: many of these programs share a machine.
PAUSE = 0.01
LOGIN = {"username": os.environ["APP_USER"], "password": os.environ["APP_PASSWORD"]}


def addresses(texts):
    """Host and port of each."""
    return [(host, int(port)) for host, port in (text.rsplit(":", 1) for text in texts)]


def rounds(add, count, errors):
    number = 0
    while True:
        number += 1
        again("a write", lambda number=number: add(number), errors)
        counted = again("a read", count, errors)
        if counted != number:
            sys.exit(f"{number} were acknowledged, and {counted} are read")
        print(number, flush=True)
        time.sleep(PAUSE)


def again(what, call, errors):
    while True:
        try:
            return call()
        except errors as error:
            print(f"{what}: {type(error).__name__}: {error}", file=sys.stderr, flush=True)
            time.sleep(0.05)
