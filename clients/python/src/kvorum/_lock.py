import json
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple

from ._errors import Error, RejectedError
from ._hold import Hold
from ._tasks import Tasks
from ._timing import TTL, WAIT
from ._transport import Transport, path_of


class Lock(NamedTuple):
    """A lock that is held.

    Attributes:
        fence: Pass it to Client.put, which then writes only while the lock is held.
        check: Raises LostError when the work must stop. Call it at least every 2 s.
    """

    fence: str
    check: Callable[[], None]


@contextmanager
def hold_lock(transport: Transport, tasks: Tasks, name: str) -> Iterator[Lock]:
    tasks.check_open()
    path = path_of("locks", name)
    entry = {"ticket": str(uuid.uuid4()), "ttl": TTL}  # the ticket keeps our place in line between requests
    try:
        grant, sent = _acquire(transport, tasks, path, entry)
    except Error:
        raise
    except BaseException:  # such as ClosedError and KeyboardInterrupt
        with suppress(Error):
            _leave_line(transport, path, entry)
        raise
    holder = f"{path}/{grant['id']}"
    try:
        with Hold(transport, tasks.closing, holder, sent + grant.get("waited_ms", 0) / 1000) as hold:
            yield Lock(grant["fence"], hold.check)
    finally:
        with suppress(Error):  # the lock then expires
            transport.send_final("DELETE", holder)


def _acquire(transport: Transport, tasks: Tasks, path: str, entry: dict[str, Any]) -> tuple[Any, float]:
    """Return the grant, and when the request for it was sent."""
    while True:
        sent = time.monotonic()
        try:
            grant = json.loads(transport.send("POST", path, {**entry, "wait": WAIT}).body)
            tasks.check_open()
            return grant, sent
        except RejectedError as error:
            if error.status != 409 or "limit" in error.details:  # with a limit, the name belongs to a semaphore
                raise
        tasks.closing.wait(sent + 0.5 - time.monotonic())
        tasks.check_open()


def _leave_line(transport: Transport, path: str, entry: dict[str, Any]) -> None:
    """Remove a waiter, which would delay the others until it expires. Its ID is in the response to a request with its ticket."""
    try:
        waiter = json.loads(transport.send("POST", path, entry, retry_for=0).body)
    except RejectedError as error:
        waiter = error.details
    if "id" in waiter:
        transport.send_final("DELETE", f"{path}/{waiter['id']}")
