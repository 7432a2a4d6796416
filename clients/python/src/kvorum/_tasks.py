import logging
import threading
import time
from collections.abc import Callable

from ._errors import ClosedError, describe
from ._timing import CLOSE

log = logging.getLogger("kvorum")


class Tasks:
    """The client's background work. Each task has its own thread, so the application's thread pools cannot delay it."""

    def __init__(self) -> None:
        self.closing = threading.Event()
        self.crashed = False  # the client closes because the application has failed
        self._awaited: list[threading.Thread] = []

    def check_open(self) -> None:
        if self.closing.is_set():
            raise ClosedError

    def repeat(
        self, name: str, step: Callable[[], object], *, interval: float = 0, last: Callable[[], object] | None = None
    ) -> None:
        """Call step at most once in each interval until close(), and then last, so that no step can undo it.

        close() waits only for the tasks that have a last step.
        """
        self.check_open()
        thread = threading.Thread(target=self._run, args=(name, step, interval, last), name="kvorum: " + name, daemon=True)
        thread.start()
        if last:
            self._awaited.append(thread)

    def close(self) -> None:
        self.closing.set()
        deadline = time.monotonic() + CLOSE
        for thread in self._awaited:
            if thread is not threading.current_thread():  # a callback may close the client
                thread.join(deadline - time.monotonic())
                if thread.is_alive():
                    log.warning("closing without waiting any longer for %s", thread.name)

    def _run(self, name: str, step: Callable[[], object], interval: float, last: Callable[[], object] | None) -> None:
        logged = None  # an outage repeats the same failure
        while not self.closing.is_set():
            began = time.monotonic()
            failure = failure_of(step)
            if failure and failure != logged:
                log.warning("%s: %s", name, failure)
            logged = failure
            self.closing.wait(began + (1 if failure else interval) - time.monotonic())
        if last and (failure := failure_of(last)):
            log.warning("%s: %s", name, failure)


def failure_of(action: Callable[[], object]) -> str | None:
    """Call a function on a task's thread, and describe its exception, if any.

    That includes SystemExit, which would silently end the thread and leave the process running without it.
    """
    try:
        action()
    except BaseException as error:
        log.debug("a background task has caught an exception", exc_info=True)
        return describe(error)
    return None
