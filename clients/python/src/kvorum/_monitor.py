import os
import re
import time
from collections.abc import Callable

from ._errors import describe
from ._process import is_helper
from ._tasks import Finished, Task, failure_of

_INTERVAL, _TIMEOUT = 1, 1.5  # seconds
_CONSECUTIVE = 2  # results that change the verdict
_TIMED_OUT = f"the health check has not returned within {_TIMEOUT} s"


class Monitor:
    """Runs the health check of an instance, with the defaults of the command register.

    A check cannot be interrupted, so it has a thread of its own, and the heartbeats only read the verdict. A check that hangs
    counts as one failure for each timeout that has passed. The first result needs no confirmation.
    """

    def __init__(self, health: Callable[[], object]) -> None:
        self._health = health
        self._verdict: str | None = None
        self._contrary = 0  # consecutive results that contradict the verdict
        self._running: tuple[int, float] | None = None  # the process of the running check, and the time.monotonic() of its start
        self._is_stopped = False

    def task(self, name: str, subject: str, *, resumes: bool) -> Task:
        resume = (lambda: not is_helper()) if resumes else None
        return Task(f"the health check of {name}", self._check, _INTERVAL, resume=resume, subject=subject)

    def stop(self) -> None:
        self._is_stopped = True

    def verdict(self) -> str | None:
        """Return why the instance is unhealthy, "" if it is healthy, or None before the first result."""
        return _TIMED_OUT if self._timeouts() >= _CONSECUTIVE else self._verdict

    def _timeouts(self) -> int:
        pid, began = self._running or (0, 0)
        return int((time.monotonic() - began) / _TIMEOUT) if pid == os.getpid() else 0

    def _check(self) -> None:
        if self._is_stopped:
            raise Finished
        self._running = os.getpid(), time.monotonic()
        results: list[object] = []
        if (failure := failure_of(lambda: results.append(self._health()))) is not None:
            reason = re.sub(r"[\s\x00-\x1f\x7f-\x9f]+", " ", describe(failure))[:200]  # the server accepts only one line
        else:
            reason = "the health check returned false" if results[0] is False else ""
        timeouts = self._timeouts()
        self._contrary += max(timeouts, 1)
        reason = _TIMED_OUT if timeouts else reason
        if self._verdict is None or bool(reason) == bool(self._verdict) or self._contrary >= _CONSECUTIVE:
            self._verdict, self._contrary = reason, 0
        self._running = None
