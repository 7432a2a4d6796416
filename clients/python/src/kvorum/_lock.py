import inspect
import json
import math
import os
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass
from functools import wraps
from typing import Any, Generic, NamedTuple, TypeVar

from . import _checks
from ._errors import BusyError, ClosedError, Error, LostError, RejectedError, UnavailableError, describe
from ._hold import Hold
from ._process import process_name
from ._tasks import Tasks, log
from ._timing import BRIEF_RETRY, FINAL_RETRY, RETRY, WAIT
from ._transport import Transport, path_of

_T = TypeVar("_T")

_INTERVAL = 0.5  # the least seconds between two requests for a lock
_CHECK_INTERVAL = 0.1  # seconds, during the rest of a minimum hold


@dataclass(frozen=True)
class LockRequest:
    """The arguments of Client.lock, or with a value, of Client.campaign."""

    name: str
    ttl: int
    wait: float | None
    min_hold: float
    value: str | None = None

    def __post_init__(self) -> None:
        _checks.check_lock(self.name)
        _checks.check_ttl(self.ttl)
        _checks.check_wait(self.wait)
        _checks.check_min_hold(self.min_hold)


class Lock(NamedTuple):
    """A lock that is held.

    Attributes:
        fence: Pass it to Client.put, which then writes only while the lock is held.
        check: Raises LostError when the work must stop. Call it at least every 2 s.
    """

    fence: str
    check: Callable[[], None]


class Blocks(Generic[_T]):
    """The running blocks of one lock object, by thread or task. There are several if one has outlived its lock."""

    def __init__(self) -> None:
        self._running: list[tuple[object, _T]] = []

    def add(self, owner: object, block: _T) -> None:
        self._running.append((owner, block))

    def take(self, owner: object) -> _T:
        """Remove the owner's innermost block. Frameworks may end a block on another thread or task, which gets the oldest."""
        running = self._running.copy()
        entry = next((entry for entry in reversed(running) if entry[0] == owner), running[0])
        self._running.remove(entry)
        return entry[1]


class Holding(AbstractContextManager[Lock]):
    """Holds a lock during each block that enters it, or during each call of a function that it decorates."""

    def __init__(self, hold: Callable[[], AbstractContextManager[Lock]]) -> None:
        self._hold = hold
        self._blocks: Blocks[AbstractContextManager[Lock]] = Blocks()

    def __enter__(self) -> Lock:
        block = self._hold()
        lock = block.__enter__()
        self._blocks.add(threading.get_ident(), block)
        return lock

    def __exit__(self, *failure: Any) -> bool | None:
        return self._blocks.take(threading.get_ident()).__exit__(*failure)

    def __call__(self, function: Callable[..., object]) -> Callable[..., object]:
        if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError("the lock would be released before an asynchronous function runs; use kvorum.aio.Client")
        if inspect.isgeneratorfunction(function):
            raise TypeError('the lock would be released before a generator runs; use "with" in its body')

        @wraps(function)
        def call(*args: object, **options: object) -> object:
            with self._hold():
                return function(*args, **options)

        return call


@contextmanager
def hold_lock(transport: Transport, tasks: Tasks, request: LockRequest, abandoned: threading.Event | None) -> Iterator[Lock]:
    """Acquire a lock, and release it after the block and the minimum hold.

    Setting abandoned ends the wait and the minimum hold, as closing the client does. If the lock was lost, and the block has no
    exception of its own, raise LostError.
    """
    tasks.check_open()
    path, pid, ttl = path_of("locks", request.name), os.getpid(), int(request.ttl)
    # The ticket keeps our place in line between requests.
    entry = {"ticket": str(uuid.uuid4()), "ttl": ttl, "owner": process_name(), "value": request.value}
    try:
        grant, sent = _acquire(transport, tasks, path, entry, math.inf if request.wait is None else request.wait, abandoned)
    except Error:
        raise
    except BaseException:  # such as ClosedError and KeyboardInterrupt
        with suppress(Error):
            _leave_line(transport, path, entry)
        raise
    holder = f"{path}/{grant['id']}"
    try:
        with Hold(transport, tasks.closing, holder, ttl, sent + grant.get("waited_ms", 0) / 1000) as hold:
            end = time.monotonic() + request.min_hold
            try:
                yield Lock(grant["fence"], hold.check)
            except (Exception, SystemExit):  # failed work has run too; only an interrupt frees the lock early
                if os.getpid() == pid:
                    with suppress(LostError):
                        _keep(hold, end, tasks, abandoned)
                raise
            if os.getpid() == pid:
                _keep(hold, end, tasks, abandoned)
    finally:
        was_gone = os.getpid() == pid and _release(transport, holder)  # a forked child must not release its parent's lock
    if was_gone:
        raise LostError(f"no longer holding {holder}: it has expired or was deleted")


def _keep(hold: Hold, end: float, tasks: Tasks, abandoned: threading.Event | None) -> None:
    """Wait for the end of a minimum hold. Raise LostError if another holder may have begun."""
    hold.check_held()
    while (rest := end - time.monotonic()) > 0 and not tasks.closing.is_set() and not (abandoned and abandoned.is_set()):
        tasks.closing.wait(min(rest, _CHECK_INTERVAL))
        hold.check_held()


def _release(transport: Transport, holder: str) -> bool:
    """Return whether the lock had already ended. After any other failure, it expires."""
    try:
        transport.write("DELETE", holder, retry_for=FINAL_RETRY, final=True)
    except Error as error:
        return isinstance(error, RejectedError) and error.status == 410  # so no earlier attempt has released it
    return False


def _acquire(
    transport: Transport, tasks: Tasks, path: str, entry: dict[str, Any], wait: float, abandoned: threading.Event | None
) -> tuple[Any, float]:
    """Return the grant, and when the first request that may have obtained it was sent.

    The transport would repeat a request with its original wait, and so exceed the deadline. So this loop repeats it.

    A waiter outlasts an outage, and joins the end of the line if it has lost its place. But a lock fails if the cluster is
    unavailable from the start, so that the runs of a cron job do not pile up. A candidate of an election waits even then.
    """
    deadline, is_patient = time.monotonic() + wait, entry["value"] is not None
    unanswered: float | None = None  # when the first request after the last response was sent
    while not (abandoned and abandoned.is_set()):
        sent = time.monotonic()
        unanswered = sent if unanswered is None else unanswered
        query = {**entry, "wait": f"{math.ceil(1000 * min(WAIT, max(0, deadline - sent)))}ms"}
        try:
            grant = json.loads(transport.send("POST", path, query, retry_for=0, abortable=True).body)
            tasks.check_open()
            return grant, unanswered
        except UnavailableError as error:
            limit = min(max(deadline, unanswered + BRIEF_RETRY), math.inf if is_patient else unanswered + RETRY)
            if time.monotonic() >= limit:
                raise
            if is_patient and sent == unanswered:
                log.warning("still waiting for a lock: %s", describe(error))
        except RejectedError as error:
            # Status 410 means that the place in line was lost. With a limit, the name belongs to a semaphore.
            if error.status not in (409, 410) or "limit" in error.details:
                raise
            if time.monotonic() >= deadline:
                if error.status == 410:
                    raise
                with suppress(Error):  # the place in line then expires
                    _remove_waiter(transport, path, error.details)
                raise BusyError(error.status, str(error), error.details) from None
            unanswered, limit, is_patient = None, deadline, True
        tasks.closing.wait(min(sent + _INTERVAL, limit) - time.monotonic())
        tasks.check_open()
    raise ClosedError("the wait for the lock was cancelled")


def _leave_line(transport: Transport, path: str, entry: dict[str, Any]) -> None:
    """Remove a waiter, which would delay the others until it expires. Its ID is in the response to a request with its ticket."""
    try:
        waiter = json.loads(transport.send_final("POST", path, entry).body)
    except RejectedError as error:
        waiter = error.details
    _remove_waiter(transport, path, waiter)


def _remove_waiter(transport: Transport, path: str, waiter: dict[str, Any]) -> None:
    if "id" in waiter:
        transport.send_final("DELETE", f"{path}/{waiter['id']}")
