import os
import threading
import uuid
from collections.abc import Callable

from ._errors import RejectedError
from ._folder import Content, Folder
from ._tasks import Tasks, failure_of, log
from ._timing import BRIEF_RETRY, WAIT
from ._transport import Transport


class Follower:
    """Passes the versions of a folder to the application, and reports the results to rollouts.

    Each poll reports on the content of the previous response, and confirms it unless it names a failure. So the health check runs
    between any change and the next poll. After a failure:

    - If apply has failed, the application returns to the base. Content other than a candidate is tried again after each poll.
    - An unhealthy candidate is replaced by the base at once, even without a connection.
    - Other unhealthy content stays in use, and is checked after each poll until it passes. Only then is it cached.
    - While the client closes, the stop may be the cause. The last poll then repeats the previous report, so that it neither
      rejects nor confirms the content.
    """

    def __init__(
        self,
        transport: Transport,
        tasks: Tasks,
        prefix: str,
        machine: str,
        cache: str,
        apply: Callable[[Folder], object],
        health: Callable[[], object],
    ) -> None:
        self._transport = transport
        self._tasks = tasks
        self._identity = {"prefix": prefix, "machine": machine, "process": str(uuid.uuid4())}
        self._cache = cache
        self._apply = apply
        self._health = health
        self._configured = threading.Event()

        # Owned by the task's thread.
        self._started = False
        self._base: Content | None = None  # the last content that was applied, and was not a candidate
        self._seen: Content | None = None  # the content that the next poll reports on
        self._in_use = False  # of that content
        self._healthy = False
        self._failure: dict[str, object] = {}  # the parameters that report it
        self._reported: dict[str, object] = {}  # by the previous poll
        self._interrupted = False  # a callback has failed while the client was closing

    def start(self) -> None:
        """Return once a version is in use."""
        self._tasks.repeat(f"the folder {self._identity['prefix']}", self._step, last=self._withdraw)
        while not self._configured.wait(0.1):
            self._tasks.check_open()

    def _step(self) -> None:
        if not self._started:
            self._started = True
            if failure := failure_of(self._start_from_cache):
                log.warning("starting without a cached configuration: %s", failure)
        try:
            self._adopt(self._poll())
        finally:
            self._check_health()

    def _start_from_cache(self) -> None:
        if os.path.exists(self._cache):
            cached = Content.load(self._cache)
            self._apply(cached.folder())
            self._base = cached
            self._configured.set()

    def _report(self) -> dict[str, object]:
        return {**self._identity, **self._failure, "version": self._seen.version if self._seen else ""}

    def _poll(self) -> Content:
        self._reported = self._report()
        query = {**self._reported, "wait": 1 if self._needs_check() else WAIT}
        try:
            return Content.parse(self._transport.send("POST", "folder", query, retry_for=BRIEF_RETRY).body)
        except RejectedError as error:
            if error.status != 409 or not self._base:
                raise
            log.warning("keeping the configuration: %s", error)  # the store has lost the folder
            return self._base

    def _adopt(self, content: Content) -> None:
        if self._base and not self._seen:
            # The first poll only announces the process. The second has the cached version, which reveals a lost store.
            self._seen, self._in_use = self._base, True
        elif not self._seen or content.version != self._seen.version or not (self._in_use or content.candidate):
            self._seen, self._healthy, self._failure = content, False, {}
            if failure := failure_of(lambda: self._apply(content.folder())):
                self._fail("failed", failure)
                self._revert()
                return
            self._in_use = True
            if not content.candidate:
                self._base = content
            self._configured.set()

    def _needs_check(self) -> bool:
        return self._seen is not None and self._in_use and (self._seen.candidate or not self._healthy)

    def _check_health(self) -> None:
        if not self._seen or not self._needs_check():
            return
        if failure := failure_of(self._health):
            self._fail("broken", failure)
            if self._seen.candidate:
                self._revert()
            return
        self._healthy, self._failure = True, {}
        if not self._seen.candidate:
            try:
                self._seen.save(self._cache)
            except OSError as error:
                log.warning("cannot cache the configuration: %s", error)

    def _fail(self, verdict: str, failure: str) -> None:
        self._interrupted = self._tasks.closing.is_set()
        if failure != self._failure.get("error") and not self._interrupted:
            log.warning("rejected the configuration: %s", failure)
        self._failure = {verdict: True, "error": failure}

    def _revert(self) -> None:
        self._in_use = False
        base = self._base
        if base and (failure := failure_of(lambda: self._apply(base.folder()))):
            log.warning("cannot restore the configuration: %s", failure)

    def _withdraw(self) -> None:
        if not self._tasks.crashed:
            report = self._reported if self._interrupted else self._report()
            self._transport.send_final("POST", "folder", {**report, "stopping": True})
