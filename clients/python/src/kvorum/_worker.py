import math
import time
import uuid
from collections.abc import Callable
from dataclasses import dataclass

from ._errors import Error, LostError, RejectedError, UnavailableError, describe
from ._hold import Hold
from ._process import process_name
from ._tasks import Task, Tasks, failure_of, log
from ._timing import BRIEF_RETRY, WAIT
from ._transport import Query, Response, Transport, path_of

_NEW_STREAK = "new"


@dataclass(frozen=True)
class Claim:
    """The second argument of a job's handler. Call it at least every 2 s: it raises LostError when the work must stop.

    Attributes:
        id: The number of the job, as enqueue has returned it.
        attempt: Counts from 1.
    """

    id: int
    attempt: int
    _check: Callable[[], None]

    def __call__(self) -> None:
        self._check()


Handler = Callable[[bytes, Claim], object]


class Worker:
    """Takes the jobs of a queue one at a time, and reports their results.

    A take whose response is lost may have claimed a job, which would expire and lose an attempt. So the worker sends the same
    idempotency key until it receives a response, which then has that claim.

    A broken worker would use up the attempts of all jobs. So each release carries the failures since the last success, and the
    server decides from them how long the worker pauses.
    """

    def __init__(self, transport: Transport, tasks: Tasks, queue: str, handle: Handler, ttl: int) -> None:
        self._transport = transport
        self._tasks = tasks
        self._path = path_of("queues", queue)
        self._handle = handle
        self._ttl = ttl
        self._take = {"ttl": ttl, "worker": process_name()}
        self._pending_key: str | None = None  # of a take without a response
        self._streak = _NEW_STREAK
        self._pause = 0.0  # seconds after the last job

    def start(self) -> None:
        self._tasks.start(Task(f"the worker of {self._path}", self._step, last=self._settle))

    def _step(self) -> None:
        self._pending_key = self._pending_key or str(uuid.uuid4())
        sent = time.monotonic()
        path, query = self._path + "/take", {**self._take, "wait": WAIT}
        job = self._transport.send("POST", path, query, retry_for=BRIEF_RETRY, key=self._pending_key, abortable=True)
        self._pending_key = None
        self._process(job, sent)

    def _settle(self) -> None:
        """Return the job that a take without a response may have claimed."""
        if self._pending_key:
            sent = time.monotonic()
            self._process(self._transport.send_final("POST", self._path + "/take", self._take, key=self._pending_key), sent)

    def _process(self, job: Response, sent: float) -> None:
        receipt = job.headers["Kvorum-Receipt"]
        if not receipt:
            return
        claim = f"{self._path}/claims/{receipt}"
        granted = sent + int(job.headers.get("Kvorum-Waited-Ms", 0)) / 1000
        number, attempt = int(job.headers["Kvorum-Job"]), int(job.headers["Kvorum-Attempt"])
        try:
            with Hold(self._transport, self._tasks.closing, claim, self._ttl, granted) as hold:
                failure = failure_of(lambda: self._handle(job.body, Claim(number, attempt, hold.check)))
            interrupted = self._tasks.closing.is_set()
        except (Error, LostError) as error:  # the job has not started
            failure, interrupted = error, True
        if failure is None:
            self._report("DELETE", claim, {}, {})
            self._streak, self._pause = _NEW_STREAK, 0
            return
        log.warning("job %s of %s failed: %s", number, self._path, describe(failure), exc_info=None if interrupted else failure)
        streak = {} if interrupted else {"Kvorum-Streak": self._streak}
        released = self._report("POST", claim + "/release", {"error": describe(failure), "interrupted": interrupted}, streak)
        if released and not interrupted:
            self._extend_streak(released)

    def _extend_streak(self, released: Response) -> None:
        self._streak = released.headers.get("Kvorum-Streak", _NEW_STREAK)
        was_pausing, self._pause = self._pause > 0, int(released.headers.get("Kvorum-Pause-Ms", 0)) / 1000
        if self._pause and not was_pausing:
            cause = "several jobs have failed in a row while other workers succeed"
            log.warning("the worker of %s: %s; pausing between jobs until one succeeds", self._path, cause)
        self._tasks.closing.wait(self._pause)

    def _report(self, method: str, path: str, query: Query, headers: dict[str, str]) -> Response | None:
        """End a claim. A claim outlasts an outage of the cluster, so the retries continue until the client closes."""
        try:
            try:
                return self._transport.send(method, path, query, headers=headers, retry_for=math.inf)
            except UnavailableError:
                return self._transport.send_final(method, path, query, headers=headers)
        except RejectedError as error:
            log.warning("the result of a job was not confirmed, so it may run again: %s", error)
            return None
