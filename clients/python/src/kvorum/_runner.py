from __future__ import annotations  # the SimpleQueue of gevent takes no type arguments

import threading
from collections.abc import Callable
from queue import Empty, SimpleQueue

from ._tasks import failure_of


class Runner:
    """Runs handlers on a second thread, so that their worker can continue without one that hangs.

    It keeps that thread from one job to the next, because a handler may have connections that belong to it.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._queues: tuple[SimpleQueue[Callable[[], object] | None], SimpleQueue[BaseException | None]] | None = None

    def run(self, action: Callable[[], object], limit: float) -> BaseException | None:
        """Return the exception of an action, if any. Raise TimeoutError if it still runs after limit seconds."""
        if not self._queues:
            self._queues = SimpleQueue(), SimpleQueue()
            threading.Thread(target=_serve, args=self._queues, name="kvorum: " + self._name, daemon=True).start()
        actions, failures = self._queues
        actions.put(action)
        try:
            return failures.get(timeout=min(limit, threading.TIMEOUT_MAX))
        except Empty:
            self.close()
            raise TimeoutError from None

    def close(self) -> None:
        """End the thread after its current action."""
        if self._queues:
            self._queues[0].put(None)
            self._queues = None


def _serve(actions: SimpleQueue[Callable[[], object] | None], failures: SimpleQueue[BaseException | None]) -> None:
    while action := actions.get():
        failures.put(failure_of(action))
