import math
import time
import uuid
from collections.abc import Callable

from ._errors import Error, LostError, RejectedError, UnavailableError, describe
from ._hold import Hold
from ._tasks import Tasks, failure_of, log
from ._timing import BRIEF_RETRY, TTL, WAIT
from ._transport import Query, Response, Transport, path_of

Handler = Callable[[bytes, Callable[[], None]], object]


class Worker:
    """Takes the jobs of a queue one at a time, and reports their results.

    A take whose response is lost may have claimed a job, which would expire and lose an attempt. So the worker sends the same
    idempotency key until it receives a response, which then has that claim.
    """

    def __init__(self, transport: Transport, tasks: Tasks, queue: str, handle: Handler) -> None:
        self._transport = transport
        self._tasks = tasks
        self._path = path_of("queues", queue)
        self._handle = handle
        self._pending_key: str | None = None  # of a take without a response

    def start(self) -> None:
        self._tasks.repeat(f"the worker of {self._path}", self._step, last=self._settle)

    def _step(self) -> None:
        self._pending_key = self._pending_key or str(uuid.uuid4())
        sent = time.monotonic()
        job = self._transport.send(
            "POST", self._path + "/take", {"ttl": TTL, "wait": WAIT}, retry_for=BRIEF_RETRY, key=self._pending_key
        )
        self._pending_key = None
        self._process(job, sent)

    def _settle(self) -> None:
        """Return the job that a take without a response may have claimed."""
        if self._pending_key:
            sent = time.monotonic()
            self._process(self._transport.send_final("POST", self._path + "/take", {"ttl": TTL}, key=self._pending_key), sent)

    def _process(self, job: Response, sent: float) -> None:
        receipt = job.headers["Kvorum-Receipt"]
        if not receipt:
            return
        claim = f"{self._path}/claims/{receipt}"
        granted = sent + int(job.headers.get("Kvorum-Waited-Ms", 0)) / 1000
        try:
            with Hold(self._transport, self._tasks.closing, claim, granted) as hold:
                failure = failure_of(lambda: self._handle(job.body, hold.check))
            interrupted = self._tasks.closing.is_set()
        except (Error, LostError) as error:  # the job has not started
            failure, interrupted = describe(error), True
        if failure:
            log.warning("job %s of %s failed: %s", job.headers["Kvorum-Job"], self._path, failure)
            self._report("POST", claim + "/release", {"error": failure, "interrupted": interrupted})
        else:
            self._report("DELETE", claim, {})

    def _report(self, method: str, path: str, query: Query) -> None:
        """End a claim. A claim outlasts an outage of the cluster, so the retries continue until the client closes."""
        try:
            try:
                self._transport.send(method, path, query, retry_for=math.inf)
            except UnavailableError:
                self._transport.send_final(method, path, query)
        except RejectedError as error:
            log.warning("the result of a job was not confirmed, so it may run again: %s", error)
