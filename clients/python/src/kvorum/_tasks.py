import logging
import os
import threading
import time
import weakref
from collections.abc import Callable
from dataclasses import dataclass

from . import _exits, _green
from ._errors import ClosedError, Error, UnavailableError, describe
from ._timing import CLOSE, FORK

log = logging.getLogger("kvorum")


class Finished(Exception):
    """Ends the task whose step raises it."""


@dataclass(frozen=True)
class Task:
    """Background work. step is called at most once in each interval until close(), and then last, so that no step can undo it.

    Attributes:
        last: close() waits only for the tasks that have one.
        resume: Prepares the task to continue in a forked child, and returns whether it does. Without it, the task never does.
        subject: A child that starts a task with the same subject, with any client, ends the one that it has inherited.
    """

    name: str
    step: Callable[[], object]
    interval: float = 0
    last: Callable[[], object] | None = None
    resume: Callable[[], bool] | None = None
    subject: str = ""


class Tasks:
    """The client's background work. Each task has its own thread, so the application's thread pools cannot delay it.

    A forked child has the client's state, but none of the threads that keep it current. So it starts them again, for the tasks
    that can resume. It first waits for FORK seconds, because many children only run another program or serve one request, and
    then exit without closing the client. A child that a task's own callback has forked does not resume that task: it would run
    the callback again, and so start a child of its own.
    """

    def __init__(self) -> None:
        self.closing = threading.Event()  # a forked child replaces it
        self.is_stopping = False  # close has begun. While jobs finish, closing is not set yet
        self.crashed = False  # the client closes because the application has failed
        self.is_exiting = False  # the client closes because the process ends, and not at the application's request
        self.closes_at_exit = False
        self.finish_jobs: Callable[[], None] = lambda: None  # precedes the close at a normal end
        self.last_fork = -float("inf")  # the time.monotonic() at which this process has last forked
        self.pid = os.getpid()
        self.parent: int | None = None  # the process from which this one has inherited the client
        self._threads: dict[threading.Thread, Task] = {}
        _all.add(weakref.ref(self, _all.discard))

    def check_open(self) -> None:
        self.notice_fork()
        if self.closing.is_set():
            raise ClosedError

    def start(self, task: Task) -> None:
        self.check_open()
        _own_subjects.add(task.subject)
        self._spawn(task, inherited=False)

    def begin_stop(self, cause: BaseException | None) -> None:
        """Record that the application ends. cause is the exception that ends it, if any."""
        self.notice_fork()
        if cause is None and not threading.main_thread().is_alive():  # an atexit handler also runs after a failure
            cause = _exits.cause()
        self.crashed = self.crashed or _exits.is_failure(cause)
        self.is_stopping = True

    def begin_close(self, cause: BaseException | None) -> None:
        """Tell the tasks to stop."""
        self.begin_stop(cause)
        self.closing.set()

    def close(self) -> None:
        self.begin_close(None)
        deadline = time.monotonic() + CLOSE
        for thread, task in list(self._threads.items()):
            if task.last and thread.is_alive() and thread is not threading.current_thread():  # a callback may close the client
                thread.join(deadline - time.monotonic())
                if thread.is_alive():
                    log.warning("closing without waiting any longer for %s", thread.name)

    def notice_fork(self) -> None:
        """Resume the tasks if this is a new child. Some servers, such as uWSGI, fork without running Python's hooks."""
        if self.pid == os.getpid():
            return
        self.parent, self.pid, self.last_fork = self.pid, os.getpid(), -float("inf")
        inherited, self._threads = self._threads, {}
        was_closed, self.closing = self.closing.is_set(), threading.Event()  # a thread of the parent may have held its lock
        if was_closed:
            self.closing.set()
            return
        for thread, task in inherited.items():
            if task.resume and thread is not threading.current_thread():
                self._spawn(task, inherited=True)

    def observe_exit(self, *, is_child: bool = False) -> None:
        """Close the client at a normal end of this process. is_child covers a fork that preceded the import of this module."""
        self.closes_at_exit = True
        _exits.observe_raise()
        if is_child or _is_forked:
            _exits.observe_child(lambda: _close_at_exit(True))

    def _spawn(self, task: Task, *, inherited: bool) -> None:
        def run() -> None:
            _green.halt_if_copied(pid)
            self._run(task, inherited, pid)
            self._threads.pop(thread)  # current_thread() changes if gevent patches a running process

        pid = self.pid
        thread = threading.Thread(target=run, name="kvorum: " + task.name, daemon=True)
        self._threads[thread] = task
        if inherited:
            _green.start_after_fork(thread)
        else:
            thread.start()

    def _run(self, task: Task, inherited: bool, pid: int) -> None:
        def pause(seconds: float) -> bool:
            is_closing = self.closing.wait(seconds)
            _green.halt_if_copied(pid)
            return is_closing

        def is_replaced() -> bool:
            return inherited and task.subject in _own_subjects

        if inherited and (pause(FORK) or is_replaced() or not (task.resume and task.resume())):
            return
        logged = None  # an outage repeats the same failure
        while not self.closing.is_set() and not is_replaced():
            began = time.monotonic()
            failure = failure_of(task.step)
            if isinstance(failure, Finished | ClosedError):
                break
            text = None if failure is None else describe(failure)
            if failure is not None and text != logged:
                _log_failure(task.name, failure)
            logged = text
            pause(began + (1 if text else task.interval) - time.monotonic())
        if task.last and (failure := failure_of(task.last)) is not None:
            _log_failure(task.name, failure)


def failure_of(action: Callable[[], object]) -> BaseException | None:
    """Call a function on a task's thread, and return its exception, if any. Compare the result with None: it may be false.

    That includes SystemExit, which would silently end the thread and leave the process running without it. If the function forks
    and the child returns from it too, the child exits, so that it does not continue the task beside its parent.
    """
    pid, failure = os.getpid(), None
    try:
        action()
    except BaseException as error:
        failure = error
    _green.halt_if_copied(pid)
    if os.getpid() != pid:
        os._exit(int(bool(failure.code if isinstance(failure, SystemExit) else failure is not None)))
    return failure


def _log_failure(name: str, failure: BaseException) -> None:
    """An outage ends without any action, but a rejection needs the remedy that its text names."""
    if isinstance(failure, UnavailableError):
        log.warning("%s: %s", name, describe(failure))
    else:
        log.error("%s: %s: %s", name, type(failure).__name__, failure, exc_info=None if isinstance(failure, Error) else failure)


_all: set[weakref.ref[Tasks]] = set()  # unlike a WeakSet, it can be copied while another thread adds to it
_own_subjects: set[str] = set()  # of the tasks that this process has started itself
_is_forked = False


def _note_fork() -> None:
    for tasks in _snapshot():
        tasks.last_fork = time.monotonic()


def _enter_child() -> None:
    global _is_forked
    _is_forked = True
    _green.note_forking_thread()
    _own_subjects.clear()
    for tasks in _snapshot():
        tasks.notice_fork()


def _close_at_exit(is_normal: bool) -> None:
    """An inherited client closes at any end, because the child has not asked for its tasks. A crash still keeps its reports."""
    for tasks in _snapshot():
        if tasks.parent is not None or (is_normal and tasks.closes_at_exit and not tasks.closing.is_set()):
            tasks.is_exiting = True
            tasks.begin_stop(None)
            try:
                if is_normal:
                    tasks.finish_jobs()
            finally:
                tasks.close()


def _snapshot() -> list[Tasks]:
    return [tasks for reference in list(_all) if (tasks := reference()) is not None]


_exits.observe(_close_at_exit)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_note_fork, after_in_child=_enter_child)
