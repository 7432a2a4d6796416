"""Tells the normal end of a process from its crash.

A program that ends normally must fail no rollout, even if it has not closed its client. Yet a rollout must fail if a candidate
crashes the program. Python offers no hook that has the exit status, so this module finds it in four ways:

- The main program has returned if that was the last instruction of its outermost frame.
- A wrapper of sys.exit records the status. It is installed at the import, because sys.exit(main()) looks the function up before
  main can create a client.
- os._exit, with which forking servers usually end a child, runs no hook at all. So a child wraps it too.
- Since Python 3.12, sys.monitoring shows a SystemExit that the program has raised itself. Before, its status remains unknown.
"""

import atexit
import opcode
import os
import sys
import threading
from collections.abc import Callable
from types import CodeType, FrameType
from typing import Any, NoReturn

from . import _green

_outermost: FrameType | None = None
_requested: SystemExit | None = None
_is_observing_child = False
_TOOL = 4  # an ID that sys.monitoring does not reserve


def observe(at_exit: Callable[[bool], None]) -> None:
    """Call at_exit when the interpreter ends. Its argument says whether the end is known to be normal."""
    global _outermost
    _outermost = sys._current_frames().get(threading.main_thread().ident or 0) or sys._getframe()  # the latter under gevent
    while _outermost.f_back:
        _outermost = _outermost.f_back
    exit_normally = sys.exit

    def record(status: Any = None, /) -> NoReturn:
        global _requested
        if threading.current_thread() is threading.main_thread() or _green.is_green():  # otherwise it ends only a thread
            _requested = SystemExit(status)
        exit_normally(status)

    def handle() -> None:
        global _outermost
        frame, _outermost = _outermost, None  # it would keep the program's files from being flushed
        has_returned = frame is not None and opcode.opname[frame.f_code.co_code[frame.f_lasti]].startswith("RETURN_")
        at_exit(has_returned if cause() is None else not is_failure(cause()))

    sys.exit = record
    atexit.register(handle)


def observe_raise() -> None:
    """Record a SystemExit that leaves the outermost frame. That costs one call for each frame that any exception leaves."""
    monitoring: Any = getattr(sys, "monitoring", None)
    if monitoring is None or _outermost is None or monitoring.get_tool(_TOOL) is not None:
        return
    main = _outermost.f_code

    def record(code: CodeType, offset: int, error: BaseException) -> None:
        global _requested
        if code is main and isinstance(error, SystemExit):
            _requested = SystemExit(error.code)  # the original would keep its frames alive

    monitoring.use_tool_id(_TOOL, "kvorum")
    monitoring.register_callback(_TOOL, monitoring.events.PY_UNWIND, record)
    monitoring.set_events(_TOOL, monitoring.events.PY_UNWIND)


def observe_child(close: Callable[[], None]) -> None:
    """Call close before an os._exit with the status 0."""
    global _is_observing_child
    if _is_observing_child:
        return
    _is_observing_child = True
    exit_at_once = os._exit

    def close_first(status: int) -> NoReturn:
        try:
            if status == 0:
                close()
        finally:
            exit_at_once(status)

    os._exit = close_first


def cause() -> BaseException | None:
    """Return what has ended the main program, if that is known."""
    uncaught: BaseException | None = getattr(sys, "last_value", None)
    return _requested if uncaught is None else uncaught


def is_failure(ending: BaseException | None) -> bool:
    return bool(ending.code) if isinstance(ending, SystemExit) else isinstance(ending, Exception)
