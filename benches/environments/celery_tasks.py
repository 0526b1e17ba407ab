"""Runs Celery tasks one at a time, and prints their latencies in seconds, from the call to the result, as JSON.

celery_tasks.py PORT WORKER_PORT SECONDS

A result that is stored, but whose message never arrives, counts with its timeout, and sets the exit status to 3.
"""

import json
import multiprocessing
import os
import sys
import time

from celery import Celery, exceptions

START_TIMEOUT, RESULT_TIMEOUT = 60, 10
MISSED_RESULT = 3


def connect(port: str) -> Celery:
    url = f"redis://{os.getenv('APP_USER', '')}:{os.getenv('APP_PASSWORD', '')}@127.0.0.1:{port}/1"
    app, prefix = Celery("bench", broker=url, backend=url), {"global_keyprefix": "app:"}
    app.conf.update(broker_transport_options=prefix, result_backend_transport_options=prefix)
    app.conf.update(broker_connection_retry_on_startup=True, result_expires=60, worker_enable_remote_control=False)
    return app


def double(number: int) -> int:
    return 2 * number


def work(port: str) -> None:
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    app = connect(port)
    app.task(name="double")(double)
    without = ["--without-mingle", "--without-gossip", "--without-heartbeat"]
    app.worker_main(["--quiet", "worker", "--pool=solo", *without, "--loglevel=error"])


def run_task(app: Celery, timeout: float) -> bool:
    """Returns whether the result's message has arrived."""
    result = app.send_task("double", [1])
    try:
        result.get(timeout)
    except exceptions.TimeoutError:
        if not result.ready():
            raise
        return False
    return True


def main() -> None:
    port, worker_port, seconds = sys.argv[1:]
    worker = multiprocessing.Process(target=work, args=[worker_port])
    worker.start()
    app, latencies = connect(port), []
    try:
        has_all_results = run_task(app, START_TIMEOUT)
        end = time.perf_counter() + float(seconds)
        while (began := time.perf_counter()) < end:
            has_all_results &= run_task(app, RESULT_TIMEOUT)
            latencies.append(time.perf_counter() - began)
    finally:
        worker.kill()
    print(json.dumps(latencies))
    sys.exit(0 if has_all_results else MISSED_RESULT)


if __name__ == "__main__":
    main()
