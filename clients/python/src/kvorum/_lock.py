import inspect
import json
import math
import os
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import wraps
from typing import Any, NamedTuple

from ._errors import BusyError, ClosedError, Error, RejectedError
from ._hold import Hold
from ._process import process_name
from ._tasks import Tasks
from ._timing import WAIT
from ._transport import Transport, path_of


class Lock(NamedTuple):
    """A lock that is held.

    Attributes:
        fence: Pass it to Client.put, which then writes only while the lock is held.
        check: Raises LostError when the work must stop. Call it at least every 2 s.
    """

    fence: str
    check: Callable[[], None]


class Holding(AbstractContextManager[Lock]):
    """Holds a lock during a block, or during each call of a function that it decorates."""

    def __init__(self, hold: Callable[[], AbstractContextManager[Lock]]) -> None:
        self._hold, self._block = hold, hold()

    def __enter__(self) -> Lock:
        return self._block.__enter__()

    def __exit__(self, *failure: Any) -> bool | None:
        return self._block.__exit__(*failure)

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
def hold_lock(
    transport: Transport, tasks: Tasks, name: str, ttl: int, wait: float | None, abandoned: threading.Event | None
) -> Iterator[Lock]:
    """Acquire a lock, and release it after the block. Setting abandoned ends the wait, as closing the client does."""
    tasks.check_open()
    path, pid = path_of("locks", name), os.getpid()
    # The ticket keeps our place in line between requests.
    entry = {"ticket": str(uuid.uuid4()), "ttl": ttl, "owner": process_name()}
    try:
        grant, sent = _acquire(transport, tasks, path, entry, math.inf if wait is None else wait, abandoned)
    except Error:
        raise
    except BaseException:  # such as ClosedError and KeyboardInterrupt
        with suppress(Error):
            _leave_line(transport, path, entry)
        raise
    holder = f"{path}/{grant['id']}"
    try:
        with Hold(transport, tasks.closing, holder, ttl, sent + grant.get("waited_ms", 0) / 1000) as hold:
            yield Lock(grant["fence"], hold.check)
    finally:
        if os.getpid() == pid:  # a forked child must not release its parent's lock
            with suppress(Error):  # the lock then expires
                transport.send_final("DELETE", holder)


def _acquire(
    transport: Transport, tasks: Tasks, path: str, entry: dict[str, Any], wait: float, abandoned: threading.Event | None
) -> tuple[Any, float]:
    """Return the grant, and when the request for it was sent."""
    deadline = time.monotonic() + wait
    while not (abandoned and abandoned.is_set()):
        sent = time.monotonic()
        milliseconds = math.ceil(1000 * min(WAIT, max(0, deadline - sent)))
        try:
            grant = json.loads(transport.send("POST", path, {**entry, "wait": f"{milliseconds}ms"}).body)
            tasks.check_open()
            return grant, sent
        except RejectedError as error:
            if error.status != 409 or "limit" in error.details:  # with a limit, the name belongs to a semaphore
                raise
            if time.monotonic() >= deadline:
                with suppress(Error):  # the place in line then expires
                    _remove_waiter(transport, path, error.details)
                raise BusyError(error.status, str(error), error.details) from None
        tasks.closing.wait(min(sent + 0.5, deadline) - time.monotonic())
        tasks.check_open()
    raise ClosedError("the wait for the lock was cancelled")


def _leave_line(transport: Transport, path: str, entry: dict[str, Any]) -> None:
    """Remove a waiter, which would delay the others until it expires. Its ID is in the response to a request with its ticket."""
    try:
        waiter = json.loads(transport.send("POST", path, entry, retry_for=0).body)
    except RejectedError as error:
        waiter = error.details
    _remove_waiter(transport, path, waiter)


def _remove_waiter(transport: Transport, path: str, waiter: dict[str, Any]) -> None:
    if "id" in waiter:
        transport.send_final("DELETE", f"{path}/{waiter['id']}")
