"""A bulk job alongside an interactive client. Counts the job's requests that a write of that client waits behind."""

from typing import Any

from bulk_jobs import JOBS, PROGRESS, Job
from checks import Results
from counts import BEHIND, COUNTS
from deployed import Deployed, scenario
from harness import ErrorReply, encode


def measure(deployed: Deployed) -> Results:
    for kind, job in JOBS.items():
        yield f"beside a client: {kind}", beside_client(deployed, job)


def beside_client(deployed: Deployed, job: Job) -> dict[str, Any]:
    requests = job.encoded()
    with deployed.connect() as bulk, deployed.connect() as interactive:
        interactive("DEL", PROGRESS)
        with deployed.stalled():
            deployed.submit(bulk, requests)
            deployed.submit(interactive, encode("INCRBY", PROGRESS, 0))
        # The job has read no reply yet, which must not hold up another client.
        progress = interactive.reply()
        result = job.outcome(bulk, interactive)
    if isinstance(progress, ErrorReply):
        return result | {"client": "-" + str(progress).split()[0]}
    if job.writes:
        result[COUNTS][BEHIND] = progress
    return result | {"client": "success"}


CHECK = scenario("interactive-client", measure)
