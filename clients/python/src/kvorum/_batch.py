"""Adds many jobs in few requests."""

import json
import re
import uuid
from base64 import b64encode
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Literal, NamedTuple

from ._errors import Error, UnavailableError
from ._timing import RETRY
from ._transport import Transport, bytes_of, path_of

_JOBS_MAX, _BYTES_MAX, _JOB_BYTES_MAX = 500, 512 << 10, 256 << 10


class Job(NamedTuple):
    """A job for Client.enqueue_all, with the options of Client.enqueue."""

    body: bytes | str
    delay: int | None = None
    attempts: int | None = None
    id: str | None = None


class Enqueued(NamedTuple):
    """The result for one job of Client.enqueue_all.

    Attributes:
        status: An uncertain job may have been added, and a refused one was not.
        id: The number of the job, or of the one that it duplicates.
        error: Why it is refused or uncertain.
    """

    status: Literal["added", "duplicate", "refused", "uncertain"]
    id: int | None = None
    error: str | None = None


class EnqueueError(Error):
    """Some jobs of Client.enqueue_all are refused or uncertain. Its attribute results has an Enqueued for each job."""

    results: list[Enqueued]

    def __reduce__(self) -> tuple[Any, ...]:
        return *super().__reduce__(), self.__dict__


def listed(given: Iterable[bytes | str | Job]) -> list[Job]:
    """Run the application's iterator to its end."""
    if isinstance(given, str | bytes | Job):
        raise TypeError("enqueue_all needs a list of jobs; for one job, use enqueue")
    if isinstance(given, Mapping):
        raise TypeError("enqueue_all needs a list of jobs, but would add only the keys of a mapping; pass its keys() or values()")
    return [job if isinstance(job, Job) else Job(job) for job in given]


def enqueue_all(transport: Transport, queue: str, given: Iterable[bytes | str | Job]) -> list[Enqueued]:
    jobs = [job._replace(body=bytes_of(job.body)) for job in listed(given)]
    for index, job in enumerate(jobs):
        if len(job.body) > _JOB_BYTES_MAX:
            raise ValueError(f"jobs[{index}] is larger than 256 KiB")
    sender = _Sender(transport, path_of("queues", queue), jobs)
    sender.run()
    results = sender.results
    for index, result in enumerate(results):
        if result.error is not None:
            error = EnqueueError(sender.status, f"jobs[{index}] is the first that is {result.status}: {result.error}")
            error.results = results
            raise error
    return results


def _renumber(message: str, first: int) -> str:
    """Name an invalid job by its index in the call. The server knows only its index in the request."""
    return re.sub(r"jobs\[(\d+)\]", lambda match: f"jobs[{first + int(match[1])}]", message, count=1)


class _Sender:
    """Sends each request once the outcome of the previous one is known, so that the jobs keep their order."""

    def __init__(self, transport: Transport, path: str, jobs: list[Job]) -> None:
        self.results: list[Enqueued] = []
        self.status = 200  # of the last response
        self._transport = transport
        self._path = path
        self._jobs = jobs
        self._prefix = uuid.uuid4().hex

    def run(self) -> None:
        while len(self.results) < len(self._jobs):
            indexes = list(self._next_request())
            try:
                self._send(indexes)
            except Error as error:
                self.status = error.status
                text = _renumber(str(error), indexes[0])
                result = Enqueued("uncertain" if isinstance(error, UnavailableError) else "refused", None, text)
                self.results += [result] * len(indexes)
                break
        not_sent = Enqueued("refused", None, "it was not sent, because an earlier request has failed")
        self.results += [not_sent] * (len(self._jobs) - len(self.results))

    def _next_request(self) -> Iterator[int]:
        first, size = len(self.results), 0
        for index in range(first, min(len(self._jobs), first + _JOBS_MAX)):
            size += len(self._jobs[index].body)
            if size <= _BYTES_MAX:
                yield index

    def _send(self, indexes: list[int]) -> None:
        request = json.dumps({"jobs": [self._fields(index) for index in indexes]})
        results = json.loads(self._transport.write("POST", self._path + "/jobs", None, request).body)["results"]
        for index, result in zip(indexes, results, strict=False):  # the next request has the jobs without a result
            is_repeated = result["status"] == "duplicate" and self._jobs[index].id is None
            self.results.append(Enqueued("added" if is_repeated else result["status"], result.get("id"), result.get("error")))

    def _fields(self, index: int) -> dict[str, object]:
        job, (key, key_ttl) = self._jobs[index], self._identity(index)
        body = b64encode(bytes_of(job.body)).decode()
        return {"body_base64": body, "delay_seconds": job.delay, "attempts": job.attempts, "id": key, "id_ttl_seconds": key_ttl}

    def _identity(self, index: int) -> tuple[str, int | None]:
        """Unlike the idempotency key, an ID also recognizes a repetition after a cutover."""
        key = self._jobs[index].id
        return (f"{self._prefix}{index}", RETRY + 60) if key is None else (str(key), None)
