"""Tells the orderly end of a forked child from its crash.

A child that has inherited a client has not asked to take part in rollouts, and does not know that it must close the client. Yet a
rollout must fail if a candidate crashes it. Python offers no hook that has the exit status: atexit does not receive it, and
os._exit, with which forking servers usually end a child, runs no hook at all. So such a child wraps sys.exit and os._exit. No
other process does.
"""

import os
import sys
from collections.abc import Callable
from typing import Any, NoReturn

_is_observing = False
_requested: SystemExit | None = None


def observe(close: Callable[[], None]) -> None:
    """Record the status of sys.exit, and call close before an os._exit with the status 0."""
    global _is_observing
    if _is_observing:
        return
    _is_observing = True
    exit_normally, exit_at_once = sys.exit, os._exit

    def record(status: Any = None, /) -> NoReturn:
        global _requested
        _requested = SystemExit(status)
        exit_normally(status)

    def close_first(status: int) -> NoReturn:
        try:
            if status == 0:
                close()
        finally:
            exit_at_once(status)

    sys.exit, os._exit = record, close_first


def cause() -> BaseException | None:
    """Return what has ended the main program, if that is known."""
    uncaught: BaseException | None = getattr(sys, "last_value", None)
    return _requested if uncaught is None else uncaught
