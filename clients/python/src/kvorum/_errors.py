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
        self._covers_all_attempts = True  # false if an earlier attempt of the request may have been applied

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.status, str(self), self.details)


class UnavailableError(Error):
    """The retries of a request have ended without its outcome. A write may have been applied."""


class RejectedError(Error):
    """The server rejected a request, for example for a missing permission. A write was not applied."""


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


def describe(error: BaseException) -> str:
    """Return the type and text of an exception, as a parameter for a report. Many exceptions have no text."""
    text = f"{type(error).__name__}: {error}" if str(error) else type(error).__name__
    return text[:200].encode(errors="backslashreplace").decode()
