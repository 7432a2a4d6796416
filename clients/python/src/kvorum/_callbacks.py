"""Makes sure that a callback has done its work when the client acknowledges or confirms that work."""

import inspect
import sys
import time
from collections.abc import Callable
from concurrent.futures import Future

from ._timing import STALL

_NEEDS_LOOP = "is asynchronous, and this client cannot run it; use kvorum.aio.Client"
_YIELDS = "is a generator, whose body would never run; remove its yield"


class UnfinishedError(TypeError):
    """A callback returns work that the client cannot run."""


def check_callback(name: str, function: object) -> None:
    """Raise TypeError for a callback that no client can run."""
    if not callable(function):
        if inspect.iscoroutine(function):
            function.close()  # prevents a second message, "never awaited"
        raise TypeError(f"{name} must be a function, not {type(function).__name__}")
    if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
        raise UnfinishedError(f"{name} {_YIELDS}")


def blocking(name: str, function: Callable[..., object]) -> Callable[..., object]:
    """Return a function that calls a callback, and returns its result once its work is done."""
    check_callback(name, function)
    if inspect.iscoroutinefunction(function):
        raise UnfinishedError(f"{name} {_NEEDS_LOOP}")
    return _Blocking(name, function)


def is_stalled(callback: Callable[..., object]) -> bool:
    """Return whether a result of blocking has waited for STALL seconds for a future that is not running."""
    if not isinstance(callback, _Blocking) or not (awaited := callback.awaited):
        return False
    future, since = awaited
    return not future.running() and not future.done() and time.monotonic() - since > STALL


class _Blocking:
    def __init__(self, name: str, function: Callable[..., object]) -> None:
        self._name = name
        self._function = function
        self.awaited: tuple[Future[object], float] | None = None  # with the time.monotonic() at which the wait began

    def __call__(self, *args: object) -> object:
        try:
            return self._finish(self._function(*args))
        finally:
            self.awaited = None

    def _finish(self, result: object) -> object:
        while isinstance(result, Future):
            self.awaited = result, time.monotonic()
            result = result.result()
        pools = sys.modules.get("multiprocessing.pool")  # importing it would slow every start
        if pools and isinstance(result, pools.AsyncResult):
            return self._finish(result.get())
        if inspect.isawaitable(result):
            if inspect.iscoroutine(result):
                result.close()
            raise UnfinishedError(f"{self._name} {_NEEDS_LOOP}")
        if inspect.isgenerator(result) or inspect.isasyncgen(result):
            raise UnfinishedError(f"{self._name} {_YIELDS}")
        return result
