import os
import time

from . import _uwsgi
from ._process import is_helper
from ._tasks import Finished, Tasks, log
from ._timing import JOIN


class Forks:
    """What forks change for a follower, in the parent and in the child.

    A forked child continues with its parent's content. The server does not know the child at first, so the parent delays its own
    confirmation of a change until the child has polled.

    A helper, such as a process of a pool, leaves the health check and the cache to its parent, whose threads and children it
    cannot see. So it stops following when the parent is gone, instead of confirming releases for a dead service.

    Attributes:
        is_helper: This process is a helper that has inherited the follower.
        is_unannounced: This child has not had a response yet. Its poll must return at once, so that it learns whether the server
            knows siblings.
        version: What a child reports until it has content, if it was forked during a change.
    """

    def __init__(self, tasks: Tasks, name: str) -> None:
        self.is_helper = False
        self.is_unannounced = False
        self.version = ""
        self._tasks = tasks
        self._name = name
        self._confirmable_at = -float("inf")  # the time.monotonic() by which the children with earlier content have polled

    def start(self) -> None:
        """Prepare the process that has called follow. Raise RuntimeError if its host would fork unnoticed."""
        _uwsgi.check_settings()
        self._tasks.observe_exit(is_child=is_helper())

    def enter_child(self) -> None:
        self.is_helper, self.is_unannounced, self._confirmable_at = is_helper(), True, -float("inf")
        if not self.is_helper:
            self._tasks.observe_exit()

    def refuse_child(self) -> bool:
        """Take the place of Task.resume if the callbacks need an event loop."""
        if not is_helper():
            log.error("%s: a forked child lacks its event loop; call follow in each process", self._name)
        return False

    def note_change(self) -> None:
        self._confirmable_at = self._tasks.last_fork + JOIN

    def await_children(self) -> None:
        """Wait until the last change may be confirmed. End the task if the client closes."""
        if self._tasks.closing.wait(max(0, self._confirmable_at - time.monotonic())):
            raise Finished

    def require_parent(self) -> None:
        """End the task of an orphaned helper."""
        if self.is_helper and os.getppid() != self._tasks.parent:
            log.warning("%s: the parent process has ended; call follow in this one to continue", self._name)
            raise Finished
