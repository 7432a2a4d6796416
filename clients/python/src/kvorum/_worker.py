import json
import math
import os
import threading
import time
import uuid
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from ._errors import Error, LostError, RejectedError, UnavailableError
from ._failures import reason_of, retry_of
from ._hold import Hold
from ._process import process_name
from ._runner import Runner
from ._tasks import Task, Tasks, failure_of, log
from ._timing import BRIEF_RETRY, WAIT
from ._transport import Query, Response, Transport, path_of

_NEW_STREAK = "new"
_GRACE = 3  # seconds after its timeout in which a handler must stop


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


@dataclass(frozen=True)
class Limits:
    """The times of a worker, in seconds."""

    ttl: int
    timeout: float  # may be infinite
    finish_wait: float


@dataclass(frozen=True)
class _Failure:
    reason: str
    error: BaseException | None = None  # for a stack trace
    interrupted: bool = False  # the job is not at fault
    retry: Query | None = None


class Worker:
    """Takes the jobs of a queue one at a time, and reports their results.

    A take whose response is lost may have claimed a job, which would expire and lose an attempt. So the worker sends the same
    idempotency key until it receives a response, which then has that claim.

    A broken worker would use up the attempts of all jobs. So each release carries the failures since the last success, and the
    server decides from them how long the worker pauses.
    """

    def __init__(self, transport: Transport, tasks: Tasks, queue: str, handle: Handler, limits: Limits) -> None:
        self._transport = transport
        self._tasks = tasks
        self._queue = queue
        self._path = path_of("queues", queue)
        self._handle = handle
        self._limits = limits
        self._runner = Runner(f"the handler of {self._path}")
        self._pid = os.getpid()
        self._finish_by: float | None = None  # the time.monotonic() at which a stop interrupts the running job
        self._idle = threading.Event()  # no job runs
        self._idle.set()
        self._take = {"ttl": limits.ttl, "worker": process_name()}
        self._pending_key: str | None = None  # of a take without a response
        self._streak = _NEW_STREAK
        self._pause = 0.0  # seconds after the last job

    def start(self) -> None:
        self._tasks.start(Task(f"the worker of {self._path}", self._step, last=self._settle))

    def stop(self) -> None:
        """Start no further job."""
        if self._finish_by is None:
            self._finish_by = time.monotonic() + self._limits.finish_wait

    def finish_time(self) -> float:
        """After stop, return the seconds that a running job has left, or 0."""
        is_running = self._pid == os.getpid() and not self._idle.is_set()  # a forked child has no workers
        return max((self._finish_by or 0) - time.monotonic(), 0) if is_running and not self._is_interrupted() else 0

    def await_job(self) -> None:
        if seconds := self.finish_time():
            self._idle.wait(min(seconds, threading.TIMEOUT_MAX))

    def _step(self) -> None:
        if self._finish_by is not None:
            self._tasks.closing.wait()
            return
        self._pending_key = self._pending_key or str(uuid.uuid4())
        sent = time.monotonic()
        path, query = self._path + "/take", {**self._take, "wait": WAIT}
        job = self._transport.send("POST", path, query, retry_for=BRIEF_RETRY, key=self._pending_key, abortable=True)
        self._pending_key = None
        self._process(job, sent)

    def _settle(self) -> None:
        """Return the job that a take without a response may have claimed."""
        self._runner.close()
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
        self._idle.clear()  # before the check for a stop, which otherwise might not wait for this job
        try:
            with Hold(self._transport, self._tasks.closing, claim, self._limits.ttl, granted) as hold:
                if self._finish_by is not None:
                    raise LostError("the client is closing")
                failure = self._attempt(job.body, number, attempt, hold)
        except (Error, LostError) as error:  # the job has not started
            failure = _Failure(reason_of(error), interrupted=True)
        finally:
            self._idle.set()
        if failure is None:
            self._report("DELETE", claim, {}, {})
            self._streak, self._pause = _NEW_STREAK, 0
            return
        log.warning("attempt %s of job %s of %s failed: %s", attempt, number, self._path, failure.reason, exc_info=failure.error)
        streak = {} if failure.interrupted else {"Kvorum-Streak": self._streak}
        query = {"error": failure.reason, "interrupted": failure.interrupted, **(failure.retry or {})}
        released = self._report("POST", claim + "/release", query, streak)
        if released and json.loads(released.body).get("dead"):
            log.warning("job %s of %s is dead; to retry it: kvorum queues retry %s %s", number, self._path, self._queue, number)
        if released and not failure.interrupted:
            self._extend_streak(released)

    def _attempt(self, body: bytes, number: int, attempt: int, hold: Hold) -> _Failure | None:
        """Run the handler within its time limit."""
        timeout = self._limits.timeout
        deadline, timed_out = time.monotonic() + timeout, f"timed out after {timeout:g} s"

        def check() -> None:
            hold.check()
            if time.monotonic() >= deadline:
                raise LostError("the job has reached its time limit")
            if self._is_interrupted():
                raise LostError("the client is closing")

        def handle() -> object:
            return self._handle(body, Claim(number, attempt, check))

        try:
            error = failure_of(handle) if timeout == math.inf else self._runner.run(handle, timeout + _GRACE)
        except TimeoutError:
            return _Failure(f"{timed_out}, and the handler is still running")
        if error is None:
            return None
        if time.monotonic() >= deadline:
            return _Failure(f"{timed_out}: {reason_of(error)}", error)
        if self._is_interrupted():
            return _Failure(reason_of(error), interrupted=True)
        # A handler may have wrapped the loss of its claim like any other error, but the job is not at fault.
        return _Failure(reason_of(error), error, retry=retry_of(error) if failure_of(hold.check) is None else None)

    def _is_interrupted(self) -> bool:
        return self._tasks.closing.is_set() or (self._finish_by is not None and time.monotonic() >= self._finish_by)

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


def stop_workers(workers: Iterable[Worker]) -> list[Worker]:
    """Stop workers, and return those whose jobs may still finish.

    Await these jobs before the rest of the client closes, because they may need it, for example for a lock.
    """
    stopped = list(workers)
    for worker in stopped:
        worker.stop()
    return [worker for worker in stopped if worker.finish_time()]
