import base64
import json
import os
import random
import re
import selectors
import ssl
import threading
import time
import uuid
from collections.abc import Mapping
from concurrent.futures import CancelledError
from contextlib import suppress
from contextvars import ContextVar
from http.client import HTTPConnection, HTTPException, HTTPMessage, HTTPResponse
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode, urlsplit

from . import _green
from ._connections import Connections
from ._errors import ClosedError, Error, RejectedError, UnavailableError, describe
from ._tasks import Tasks
from ._timing import FINAL_RETRY, RETRY, TIMEOUT

Query = Mapping[str, Any]

# Once the event is set, the requests of the context get no further attempt, and raise CancelledError.
cancellation: ContextVar[threading.Event] = ContextVar("cancellation")

_SECONDS_BY_UNIT = {"": 1, "ms": 0.001, "s": 1, "m": 60, "h": 3600}


class Response(NamedTuple):
    """A successful response."""

    body: bytes
    headers: HTTPMessage


class Transport:
    """Sends requests to /api/v1, and repeats them after transient failures."""

    def __init__(self, url: str, user: str | None, ssl_context: ssl.SSLContext | None, tasks: Tasks) -> None:
        self._connections = Connections(url, ssl_context)
        self._root = urlsplit(url).path.rstrip("/") + "/api/v1/"
        self._login = {"Authorization": "Basic " + base64.b64encode(user.encode()).decode()} if user else {}
        self._tasks = tasks
        self._scope: str | None = None  # the last Kvorum-Idempotency-Scope

    def send(
        self,
        method: str,
        path: str,
        query: Query | None = None,
        body: bytes | str | None = None,
        *,
        retry_for: float = RETRY,
        timeout: float = TIMEOUT,
        key: str | None = None,
        headers: Mapping[str, str] | None = None,
        final: bool = False,
        abortable: bool = False,
    ) -> Response:
        """Send a request. All attempts have the same idempotency key.

        Unless it is final, close() ends the retries. If it is abortable, close() also ends its wait, with ClosedError.
        """
        self._tasks.notice_fork()
        query = query or {}
        target = f"{self._root}{quote(path, safe='/%')}?{_encode(query)}"
        content = None if body is None else bytes_of(body)
        headers = {**self._login, **(headers or {}), "Idempotency-Key": key or str(uuid.uuid4())}
        timeout += _seconds(query.get("wait", 0))
        cancel = threading.Event() if final else self._tasks.closing
        deadline, pause, may_be_applied = time.monotonic() + retry_for, 0.05, False
        pid, scope = os.getpid(), self._scope
        while True:
            _green.halt_if_copied(pid)
            _check_cancellation()
            try:
                return self._attempt(method, target, content, headers, timeout, abortable, scope)
            except RejectedError as error:
                error._covers_all_attempts |= not may_be_applied
                raise
            except UnavailableError as error:
                may_be_applied |= not isinstance(error.__cause__, ConnectionRefusedError)
                if time.monotonic() >= deadline or cancel.wait(random.uniform(pause / 2, pause)):
                    raise
            pause = min(2 * pause, 0.5)

    def write(
        self,
        method: str,
        path: str,
        query: Query | None = None,
        body: bytes | str | None = None,
        *,
        retry_for: float = RETRY,
        headers: Mapping[str, str] | None = None,
        final: bool = False,
    ) -> Response:
        """Send a write of the application, which must not see RejectedError if any attempt may have been applied."""
        try:
            return self.send(method, path, query, body, retry_for=retry_for, headers=headers, final=final)
        except RejectedError as error:
            if error._covers_all_attempts:
                raise
            message = f"the write may have been applied, although its repetition has failed: {error}"
            raise UnavailableError(error.status, message, error.details) from None

    def send_final(
        self,
        method: str,
        path: str,
        query: Query | None = None,
        *,
        key: str | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> Response:
        """Send a request that gives something up, and repeat it even while the client closes."""
        return self.send(method, path, query, retry_for=FINAL_RETRY, key=key, headers=headers, final=True)

    def close(self) -> None:
        self._connections.close()

    def _attempt(
        self,
        method: str,
        target: str,
        body: bytes | None,
        headers: dict[str, str],
        timeout: float,
        abortable: bool,
        scope: str | None,
    ) -> Response:
        request, pid = f"{method} {target.partition('?')[0]}", os.getpid()
        try:
            with self._connections.borrow(timeout) as connection:
                response = _exchange(connection, method, target, body, headers, self._tasks.closing if abortable else None, pid)
                content = response.read()
                _green.halt_if_copied(pid)  # a copy would offer its parent's connection for reuse
        except (OSError, HTTPException) as cause:
            raise UnavailableError(0, f"{request}: {describe(cause)}") from cause
        self._scope = response.headers.get("Kvorum-Idempotency-Scope", self._scope)
        if response.status >= 300:
            error = _error(request, response.status, content)
            error._covers_all_attempts = response.status == 412 and _is_recorded(response.headers, scope)
            raise error
        return Response(content, response.headers)


def path_of(*segments: str) -> str:
    """Return a path whose segments may contain any character."""
    return "/".join(quote(segment, safe="") for segment in segments)


def bytes_of(data: object) -> bytes:
    """Return a body that can be sent repeatedly. http.client would send a file only once, and None as an empty value."""
    if isinstance(data, str):
        return data.encode()
    if isinstance(data, bytes | bytearray | memoryview):
        return bytes(data)
    raise TypeError(f"a value or job must be bytes or str, not {type(data).__name__}")


def _check_cancellation() -> None:
    if (cancelled := cancellation.get(None)) and cancelled.is_set():
        raise CancelledError


def _exchange(
    connection: HTTPConnection,
    method: str,
    target: str,
    body: bytes | None,
    headers: dict[str, str],
    abort: threading.Event | None,
    pid: int,
) -> HTTPResponse:
    if not connection.sock:
        connection.connect()
        _check_cancellation()  # connecting may take seconds
    _green.halt_if_copied(pid)  # a copy would send the request again on its parent's connection
    try:
        connection.request(method, target, body, headers)
    except (ConnectionError, ssl.SSLEOFError):
        # A server rejects a large body without reading all of it. Its response can still be read.
        if connection.sock:
            with suppress(OSError, HTTPException):
                return connection.getresponse()
        raise
    if abort or _green.is_green():  # a green thread that a fork copies meanwhile must not read its parent's response
        _await_response(connection, abort)
        _green.halt_if_copied(pid)
    return connection.getresponse()


def _await_response(connection: HTTPConnection, abort: threading.Event | None) -> None:
    """Check abort only after a pause, so that the server has received the request before any later one."""
    deadline = time.monotonic() + (connection.sock.gettimeout() or 0)
    with selectors.DefaultSelector() as selector:
        selector.register(connection.sock, selectors.EVENT_READ)
        while not selector.select(0.5):
            if abort and abort.is_set():
                raise ClosedError
            if time.monotonic() > deadline:
                raise TimeoutError("timed out")


def _encode(query: Query) -> str:
    given = {name: int(value) if isinstance(value, bool) else value for name, value in query.items() if value is not None}
    return urlencode(given, doseq=True)


def _seconds(duration: object) -> float:
    """Convert a parameter such as 5 or "1m30s"."""
    parts = re.findall(r"(\d*\.?\d+)(ms|s|m|h|)", str(duration))
    return sum(float(number) * _SECONDS_BY_UNIT[unit] for number, unit in parts)


def _is_transient(status: int) -> bool:
    """Return whether a status leaves the outcome unknown. A balancer may send any of these after it has forwarded the request."""
    return status in (408, 499) or (status >= 500 and status not in (501, 507))


def _is_recorded(headers: HTTPMessage, scope: str | None) -> bool:
    """Return whether the cluster has recorded a response as the outcome of all attempts, given the scope before the first one.

    In another scope, as after a restore, the cluster has forgotten any earlier attempt, whose write may fail the condition.
    """
    return headers["Kvorum-Idempotency-Scope"] == scope if scope else headers["Kvorum-Idempotency"] == "repeated"


def _error(request: str, status: int, body: bytes) -> Error:
    try:
        details = json.loads(body)
        text = details["error"]
        if details.get("grants"):
            text += "; to permit it: " + " && ".join(details["grants"])
    except (ValueError, KeyError, TypeError):  # the response of a load balancer, for example
        details, text = {}, f"status {status} {body[:200].decode(errors='replace')}".strip()
    kind = UnavailableError if _is_transient(status) else RejectedError
    return kind(status, f"{request}: {text}", details)
