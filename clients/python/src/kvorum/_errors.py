from typing import Any


class Error(Exception):
    """A failed request.

    Attributes:
        status: The HTTP status, or 0 if there was no response.
        details: The fields of the server's error, such as "code" and "field".
    """

    def __init__(self, status: int, message: str, details: dict[str, Any] | None = None) -> None:
        super().__init__(message)
        self.status = status
        self.details = details or {}
        self._follows_attempt = False  # an earlier attempt of the request has an unknown outcome

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.status, str(self), self.details)


class UnavailableError(Error):
    """The cluster did not serve a request within the time for retries. A write may have been applied."""


class RejectedError(Error):
    """The server rejected a request, for example for a missing permission. The client does not repeat it."""


class ConflictError(RejectedError):
    """A write with if_revision has changed nothing, because the key has another revision."""


class BusyError(RejectedError):
    """A lock was not acquired within the limit of the wait."""


class LostError(RuntimeError):
    """The work under a lock or claim must stop, because it may expire, has ended, or the client is closing."""


class ClosedError(RuntimeError):
    """The client is closed."""

    def __init__(self, message: str = "the client is closed") -> None:
        super().__init__(message)


def is_uncertain(error: Error) -> bool:
    """Return whether a write may have been applied despite an error. A balancer may send 408 or 499 after forwarding it."""
    is_refusal = error.status == 507 or (400 <= error.status < 500 and error.status not in (408, 499))
    return isinstance(error, UnavailableError) or not is_refusal or error._follows_attempt


def describe(error: BaseException) -> str:
    """Return the type and text of an exception, as a parameter for a report. Many exceptions have no text."""
    text = f"{type(error).__name__}: {error}" if str(error) else type(error).__name__
    return text[:200].encode(errors="backslashreplace").decode()
