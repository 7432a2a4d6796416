import json
import math
from collections.abc import Callable
from typing import Any

from . import _uwsgi
from ._errors import RejectedError, UnavailableError, describe
from ._folder import Folder, folder_of
from ._process import is_helper
from ._tasks import Task, Tasks, failure_of, log
from ._timing import BRIEF_RETRY, WAIT
from ._transport import Transport

_IDLE_WAIT = 30  # seconds of a poll; it is long because each response has the whole folder
_INTERVAL = 0.25  # the least seconds between two polls


class Subscriber:
    """Passes the versions of a folder to the application. It only reads the folder, so rollouts do not know it.

    It compares the keys of the responses instead of their revisions, which a restored store uses again for other changes.
    Status 409 means that the store was replaced by an empty one. The subscriber then ignores the folder until that has keys
    again, because the server would take it for a deletion after a compaction.
    """

    def __init__(self, transport: Transport, tasks: Tasks, prefix: str, apply: Callable[[Folder], object]) -> None:
        self._transport = transport
        self._tasks = tasks
        self._prefix = prefix
        self._name = f"the subscription to {prefix}"
        self._apply = apply

        # Owned by the caller until start, and then by the task's thread.
        self._revision = 0  # of the last response
        self._seen: dict[str, Any] = {}  # its other fields
        self._applied: dict[str, Any] | None = None  # None during a change, and after a rejection
        self._is_lost = False
        self._logged: str | None = None  # the last failure of apply, until it succeeds

    def read(self) -> None:
        """Read the first version. Wait during an outage."""
        _uwsgi.check_settings()
        self._tasks.check_open()
        try:
            self._poll(0, BRIEF_RETRY)
        except UnavailableError as error:
            self._tasks.check_open()
            log.warning("%s: %s", self._name, describe(error))
            try:
                self._poll(0, math.inf)
            finally:
                self._tasks.check_open()

    def deliver(self) -> None:
        """Pass the last response to the application."""
        self._applied = None
        self._apply(folder_of(self._seen))
        self._applied = self._seen

    def start(self, *, resumes: bool = True) -> None:
        """Deliver the later versions in the background. resumes says whether apply can run in a forked child.

        The task has a last step so that close() waits for a running call of apply.
        """
        resume = (lambda: True) if resumes else self._refuse_to_resume
        self._tasks.start(Task(self._name, self._step, _INTERVAL, last=lambda: None, resume=resume, subject=self._name))

    def _refuse_to_resume(self) -> bool:
        if not is_helper():
            log.error("%s: a forked child lacks its event loop; call subscribe in each process", self._name)
        return False

    def _step(self) -> None:
        try:
            self._poll(WAIT if self._applied is None else _IDLE_WAIT, BRIEF_RETRY)
        except RejectedError as error:
            if error.status != 409:
                raise
            log.warning("%s: keeping the last keys, because the store has lost the folder", self._name)
            self._revision, self._is_lost = 0, True
            return
        self._is_lost = self._is_lost and not self._has_keys()
        if self._is_lost or self._seen == self._applied or self._tasks.closing.is_set():
            return
        failure = failure_of(self.deliver)
        text = None if failure is None else describe(failure)
        if text not in (None, self._logged) and not self._tasks.closing.is_set():
            log.warning("%s: rejected the keys: %s", self._name, text, exc_info=failure)
        self._logged = text

    def _poll(self, wait: int, retry_for: float) -> None:
        query = {"prefix": self._prefix, "since": self._revision or None, "had_keys": self._has_keys(), "wait": wait}
        fields = json.loads(self._transport.send("GET", "folder", query, retry_for=retry_for, abortable=True).body)
        revision = fields.pop("revision")
        self._seen, self._revision = fields, revision

    def _has_keys(self) -> bool:
        return bool(self._seen.get("keys") or self._seen.get("keys_base64"))
