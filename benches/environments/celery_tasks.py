"""Runs Celery tasks one at a time, and prints their latencies in seconds, from the call to the result, as JSON.

celery_tasks.py PORT WORKER_PORT SECONDS
"""

import json
import multiprocessing
import os
import sys
import time

from celery import Celery

TIMEOUT = 60


def connect(port: str) -> Celery:
    app = Celery("bench", broker=f"redis://127.0.0.1:{port}/1", backend=f"redis://127.0.0.1:{port}/1")
    app.conf.update(broker_connection_retry_on_startup=True, result_expires=60, worker_enable_remote_control=False)
    return app


def double(number: int) -> int:
    return 2 * number


def work(port: str) -> None:
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    app = connect(port)
    app.task(name="double")(double)
    app.worker_main(["--quiet", "worker", "--pool=solo", "--without-mingle", "--without-gossip", "--loglevel=error"])


def main() -> None:
    port, worker_port, seconds = sys.argv[1:]
    worker = multiprocessing.Process(target=work, args=[worker_port])
    worker.start()
    app, latencies = connect(port), []
    try:
        app.send_task("double", [1]).get(TIMEOUT)
        end = time.perf_counter() + float(seconds)
        while (began := time.perf_counter()) < end:
            app.send_task("double", [1]).get(TIMEOUT)
            latencies.append(time.perf_counter() - began)
    finally:
        worker.kill()
    print(json.dumps(latencies))


if __name__ == "__main__":
    main()
