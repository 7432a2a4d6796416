"""Decides from the exception of a handler what becomes of its job."""

import math
from typing import Any

from ._errors import describe
from ._transport import Query

_DELAY_MAX = 30 * 86400  # seconds
_CAUSES_MAX = 4  # in a reason, of which the server stores 1000 bytes


class PermanentError(Exception):
    """A handler raises it if no further attempt can succeed. The job is dead at once."""


class RetryError(Exception):
    """A handler raises it to replace the backoff before the next attempt. The attempt counts.

    Attributes:
        delay: The seconds before that attempt. More than 30 days count as 30 days.
    """

    def __init__(self, message: str, delay: float) -> None:
        if not isinstance(delay, int | float) or math.isnan(delay):
            raise TypeError(f"the delay must be a number of seconds, not {delay!r}")
        super().__init__(message)
        self.delay = min(max(delay, 0), _DELAY_MAX)

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (str(self), self.delay)


def reason_of(failure: BaseException) -> str:
    """Describe an exception and its causes. Of a long chain, keep the first and the last ones, which name the origin."""
    first, *causes = map(describe, _causes(failure, implicit=True))
    return "; caused by ".join([first, *causes[1 - _CAUSES_MAX :]])


def retry_of(failure: BaseException) -> Query:
    """Return the parameters with which a release replaces the backoff, if the handler has asked for that."""
    for error in _causes(failure, implicit=False):  # a failure while handling a PermanentError may be transient
        if isinstance(error, PermanentError):
            return {"permanent": True}
        if isinstance(error, RetryError):
            return {"delay": f"{math.ceil(error.delay * 1000)}ms"}
    return {}


def _causes(failure: BaseException, *, implicit: bool) -> list[BaseException]:
    """Return an exception, its causes, and the members of exception groups. implicit adds those that were being handled."""
    found = [failure]
    for error in found:
        members = getattr(error, "exceptions", None)
        context = error.__context__ if implicit and not error.__suppress_context__ else None
        for cause in (*(members if isinstance(members, tuple) else ()), error.__cause__, context):
            if isinstance(cause, BaseException) and all(cause is not known for known in found):
                found.append(cause)
    return found
