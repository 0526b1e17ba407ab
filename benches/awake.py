"""Keeps the CPUs from going idle during a measurement.

On a shared host, a virtual CPU that halts can wait for milliseconds before it runs again, which hides small effects.
A busy loop of the scheduling class SCHED_IDLE prevents the halt, and yields to any other thread.
"""

import contextlib
import multiprocessing
import os
from collections.abc import Iterator


def spin(cpu: int, parent: int) -> None:
    os.sched_setaffinity(0, {cpu})
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    while os.getppid() == parent:
        # The class counts only within the session's autogroup. A kernel thread that completes an fsync is outside it,
        # and would wait for the next timer tick.
        os.sched_yield()


@contextlib.contextmanager
def cpus_awake() -> Iterator[None]:
    context = multiprocessing.get_context("fork")
    loops = [context.Process(target=spin, args=(cpu, os.getpid())) for cpu in os.sched_getaffinity(0)]
    for loop in loops:
        loop.start()
    try:
        yield
    finally:
        for loop in loops:
            loop.terminate()
            loop.join()
