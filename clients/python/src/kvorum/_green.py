"""Makes green threads, as after gevent's monkey patch, behave in a forked child like those of the operating system.

A fork copies all green threads, and they run as soon as the forking one waits. The copies would compete with the parent for the
responses on its connections, and with the tasks that the child resumes.
"""

import _thread
import inspect
import os
import threading

_forking_thread: int | None = None  # the one that has forked this process


def is_green() -> bool:
    return not inspect.isbuiltin(_thread.start_new_thread)


def start_after_fork(thread: threading.Thread) -> None:
    """Start a thread without letting other green threads run, since the child may be about to execute another program."""
    if is_green():
        _thread.start_new_thread(thread.start, ())  # Thread.start waits for the thread
    else:
        thread.start()


def halt_if_copied(pid: int) -> None:
    """Block forever if this thread has run in the process pid, and another thread's fork has copied it."""
    if os.getpid() != pid and is_green() and threading.get_ident() != _forking_thread:
        threading.Event().wait()


def note_forking_thread() -> None:
    global _forking_thread
    _forking_thread = threading.get_ident()
