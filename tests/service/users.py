"""The service's users. They remember every acknowledged session and job."""

import collections
import concurrent.futures
import contextlib
import http.client
import itertools
import threading
import urllib.error
from collections.abc import Iterator
from dataclasses import dataclass, field

from harness import Failed, until
from instance import Instance

JOBS_PER_SESSION = 10
REQUEST_INTERVAL = 0.1


@dataclass
class Session:
    user: str
    token: str
    # The id and the text of each job. An id that was lost could be issued again.
    jobs: list[tuple[str, str]] = field(default_factory=list)


class Users:
    def __init__(self) -> None:
        self.sessions: list[Session] = []
        self.jobs_by_instance: collections.Counter[int] = collections.Counter()
        self.numbers = itertools.count()

    @contextlib.contextmanager
    def active(self, instances: list[Instance]) -> Iterator[None]:
        """Sends requests to each instance during the block. All must have accepted jobs before the block starts."""
        is_over = threading.Event()
        with concurrent.futures.ThreadPoolExecutor(len(instances)) as pool:
            threads = [pool.submit(self.use, instance, is_over) for instance in instances]
            try:
                self.wait_for_progress(instances)
                yield
            finally:
                is_over.set()
                for thread in threads:
                    thread.result()

    def use(self, instance: Instance, is_over: threading.Event) -> None:
        session = None
        while not is_over.wait(REQUEST_INTERVAL):
            text = f"text-{next(self.numbers)}"
            try:
                if session and len(session.jobs) < JOBS_PER_SESSION:
                    session.jobs.append((instance.request("/jobs", {"text": text}, session.token), text))
                    self.jobs_by_instance[instance.number] += 1
                else:
                    session = Session(text, instance.request("/session", {"user": text}))
                    self.sessions.append(session)
            except (OSError, http.client.HTTPException) as error:
                if isinstance(error, urllib.error.HTTPError) and error.code != http.client.SERVICE_UNAVAILABLE:
                    raise Failed(f"{instance.name} replied with {error.code} in {session}") from error

    def wait_for_progress(self, instances: list[Instance]) -> None:
        goals = {each.number: self.jobs_by_instance[each.number] + JOBS_PER_SESSION for each in instances}
        until(f"instances {list(goals)} to accept jobs", lambda: self.jobs_by_instance >= collections.Counter(goals))

    def verify(self, instance: Instance) -> None:
        """Fails unless the instance has every session, and the result of every job. The queue must be empty."""
        for session in self.sessions:
            if (user := instance.request("/session", session=session.token)) != session.user:
                raise Failed(f"{instance.name} has the user {user} for {session}")
            results = instance.request("/jobs", session=session.token)
            if lost := [job for job, text in session.jobs if results.get(job) != text.upper()]:
                raise Failed(f"{instance.name} lacks the results of the jobs {lost} of {session}")
