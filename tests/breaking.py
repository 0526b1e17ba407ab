"""That a fault of `quorate-break` takes effect, and is undone. For the suites that have nodes of its kinds."""

import pathlib
import subprocess

from harness import TIMEOUT, Failed, until

BREAK = pathlib.Path(__file__).resolve().parents[1] / "packaging/quorate-break"


def check(fault, node, status, is_felt=None):
    """Breaks node number 1, which is `node`. `status` gives the cluster as another node sees it."""

    def first():
        return max((one for one in status()["nodes"].values() if one["number"] == 1), key=lambda one: one["id"])

    def is_whole():
        now = status()
        return now["leader"] and [(one["voter"], one["alive"]) for one in now["nodes"].values()] == [(True, True)] * 3

    until("three live voters and a leader", is_whole)
    term, identity = status()["term"], first()["id"]
    ends_by_itself = fault in ("transfer", "image")
    is_felt = is_felt or {
        "transfer": lambda: status()["term"] > term,
        "image": lambda: first()["id"] > identity,
        "membership": lambda: not first()["voter"],
    }.get(fault, lambda: not first()["alive"])
    command = [BREAK, fault, node, "0" if ends_by_itself else str(TIMEOUT)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        # It says when it begins.
        process.stdout.readline()
        until(f"{fault} of {node} to take effect", lambda: process.poll() or is_felt())
        if not ends_by_itself:
            process.terminate()
        process.communicate()
    if process.returncode != 0:
        raise Failed(f"{fault} of {node} ends with {process.returncode}")
    until(f"{fault} of {node} to be undone", lambda: is_whole() and (ends_by_itself or not is_felt()))
    print(f"ok: {fault} of {node}", flush=True)


def check_refused(fault, node, words):
    done = subprocess.run([BREAK, fault, node], capture_output=True, text=True, check=False)
    if done.returncode != 2 or words not in done.stderr:
        raise Failed(f"{fault} of {node} is not refused with {words!r}: {done}")
