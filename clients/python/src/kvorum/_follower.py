import os
import threading
import time
import uuid
from collections.abc import Callable
from contextlib import suppress

from ._cache import Cache
from ._callbacks import UnfinishedError, is_stalled
from ._errors import RejectedError, describe
from ._folder import Content, Folder
from ._process import Sibling, is_helper
from ._tasks import Finished, Task, Tasks, failure_of, log
from ._timing import BRIEF_RETRY, CACHE_DELAY, JOIN, WAIT
from ._transport import Transport


class _Unhealthy(Exception):
    """A health check has returned False."""


class Follower:
    """Passes the versions of a folder to the application, and reports the results to rollouts.

    Each poll reports on the content of the previous response, and confirms it unless it names a failure. So the health check runs
    between any change and the next poll. After a failure:

    - If apply has failed, the application returns to the base. Content other than a candidate is tried again after each poll.
    - An unhealthy candidate is replaced by the base at once, even without a connection.
    - Other unhealthy content stays in use, and is checked after each poll until it passes. Only then is it cached.
    - While the client closes, the stop may be the cause. The last poll then repeats the previous report, so that it neither
      rejects nor confirms the content.

    The first content comes from the cluster. The application starts from the cache only if a request fails, if the store has lost
    the folder, or if apply rejects content that is not a candidate.

    Each process of a service has a follower of its own, and the server confirms only what all of them have confirmed. A forked
    child continues with its parent's content. The server does not know it at first, so the parent delays its own confirmation.

    A helper, such as a process of a pool, leaves the health check to its parent, whose threads and children it cannot see. So it
    stops following when the parent is gone, instead of confirming releases for a dead service.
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
        tags: list[str],
    ) -> None:
        self._transport = transport
        self._tasks = tasks
        self._prefix = prefix
        self._name = f"the folder {prefix}"
        self._identity = {"prefix": prefix, "machine": machine, "process": str(uuid.uuid4()), "tag": tags}
        self._apply = apply
        self._health = health
        self._configured = threading.Event()
        self._fatal: BaseException | None = None  # why no version will ever be in use

        # Owned by the task's thread.
        self._sibling = Sibling()
        self._cache = Cache(cache, prefix)
        self._cached: Content | None = None  # what the cache had at the start, until the application has some content
        self._started = False
        self._is_helper = False
        self._is_new_child = False  # its first poll returns at once, so that it learns whether the server knows siblings
        self._base: Content | None = None  # the last content that was applied, and was not a candidate
        self._seen: Content | None = None  # the content that the next poll reports on
        self._in_use = False  # of that content
        self._healthy = False
        self._changing = False  # the application may have other content than these fields say
        self._confirmable_at = -float("inf")  # the time.monotonic() by which the children with earlier content have polled
        self._inherited_version = ""  # what a child reports until it has content, if it was forked during a change
        self._failure: dict[str, object] = {}  # the parameters that report it
        self._reported: dict[str, object] = {}  # by the previous poll
        self._interrupted = False  # a callback has failed while the client was closing

    def start(self, *, resumes: bool = True) -> None:
        """Return once a version is in use. resumes says whether the callbacks can run in a forked child."""
        resume = self._resume if resumes else self._refuse_to_resume
        self._tasks.start(Task(self._name, self._step, last=self._withdraw, resume=resume, subject=self._name))
        while not self._configured.wait(0.1):
            if self._fatal:
                raise self._fatal
            self._tasks.check_open()
            # The future of asyncio.run_coroutine_threadsafe may need an event loop that this thread runs, so waiting for it would
            # never end. The task still waits for it before it confirms the version.
            if is_stalled(self._apply):
                self._configured.set()

    def _resume(self) -> bool:
        self._sibling.forked(self._tasks.parent)
        self._configured = threading.Event()  # a thread of the parent may have held its lock
        self._configured.set()
        self._started, self._is_helper = True, is_helper()
        self._is_new_child, self._confirmable_at = True, -float("inf")
        if not self._is_helper:
            self._tasks.observe_exit()
        if self._changing:
            self._seen, self._base, self._in_use, self._failure = None, None, False, {}
            self._inherited_version = str(self._reported.get("version", ""))
        return True

    def _refuse_to_resume(self) -> bool:
        if not is_helper():
            log.error("%s: a forked child lacks its event loop; call follow in each process", self._name)
        return False

    def _step(self) -> None:
        if self._is_helper and os.getppid() != self._tasks.parent:
            log.warning("%s: the parent process has ended; call follow in this one to continue", self._name)
            raise Finished
        if not self._started:
            self._started = True
            self._cached = self._cache.load()
        try:
            self._adopt(self._poll_at_start(self._cached) if self._cached and not self._seen else self._poll(self._seen))
        except Finished:
            raise
        except Exception:
            self._start_from_cache()
            raise
        finally:
            self._check_health()
            self._cache.flush()

    def _poll_at_start(self, cached: Content) -> Content:
        """Return the first content of a process that has a cache.

        The server may hold a first poll for 6 s while it looks for siblings, so a read decides whether there is an outage. Only a
        poll with the cached version reveals a lost store. It is omitted if the keys are unchanged, because it would confirm them
        before the application has them.
        """
        with suppress(RejectedError):  # usually there is no such key
            self._transport.send("GET", "kv", {"key": self._prefix}, retry_for=CACHE_DELAY, timeout=CACHE_DELAY)
        content = self._poll(None)
        return content if content.has_keys_of(cached) and not content.candidate else self._poll(cached, waits=False)

    def _start_from_cache(self) -> None:
        cached, self._cached = self._cached, None
        if not cached or self._tasks.closing.is_set():
            return
        if (failure := failure_of(lambda: self._apply(cached.folder()))) is not None:
            log.warning("starting without a cached configuration: %s", describe(failure))
            return
        log.warning("%s: starting with the cached configuration", self._name)
        self._base = cached
        self._configured.set()

    def _report(self, known: Content | None) -> dict[str, object]:
        return {**self._identity, **self._failure, "version": known.version if known else self._inherited_version}

    def _poll(self, known: Content | None, *, waits: bool = True) -> Content:
        if not self._failure and self._tasks.closing.wait(max(0, self._confirmable_at - time.monotonic())):
            raise Finished
        self._reported = self._report(known)
        waits = waits and not self._is_new_child
        is_idle = waits and not self._needs_check()
        query = {**self._reported, "wait": WAIT if is_idle else 1 if waits else 0}
        headers = {**self._sibling.headers(), **({"Prefer": "return=minimal"} if known else {})}
        try:
            response = self._transport.send("POST", "folder", query, headers=headers, retry_for=BRIEF_RETRY, abortable=is_idle)
        except RejectedError as error:
            if error.status == 400:
                self._give_up(error)
            kept = self._base or self._cached
            if error.status != 409 or not kept:
                raise
            log.warning("keeping the configuration: %s", error)  # the store has lost the folder
            return kept
        self._is_new_child = False
        self._sibling.note(response)
        return known if known and not response.body else Content.parse(response.body, self._prefix)

    def _give_up(self, error: BaseException) -> None:
        """If start still waits, make it raise an error, and end the task."""
        if not self._configured.is_set():
            self._fatal = error
            raise Finished

    def _adopt(self, content: Content) -> None:
        if self._base and not self._seen:
            # The first poll only announces the process. The second has the cached version, which reveals a lost store.
            self._seen, self._in_use = self._base, True
        elif not self._seen or content.version != self._seen.version:
            self._failure = {}
            self._change(content)
        elif not (self._in_use or content.candidate):
            self._change(content)

    def _change(self, content: Content) -> None:
        self._changing = True
        self._seen, self._healthy = content, False
        if (failure := failure_of(lambda: self._apply(content.folder()))) is not None:
            if isinstance(failure, UnfinishedError):
                self._give_up(failure)
            self._fail("failed", failure)
            self._revert()
            if not content.candidate:  # the current release follows a rejected candidate
                self._start_from_cache()
            return
        self._in_use, self._failure = True, {}
        self._base = (self._base or self._cached) if content.candidate else content
        self._cached = None
        self._changing = False
        self._confirmable_at = self._tasks.last_fork + JOIN
        self._configured.set()

    def _needs_check(self) -> bool:
        return self._seen is not None and self._in_use and (self._seen.candidate or not self._healthy)

    def _check_health(self) -> None:
        if not self._seen or not self._needs_check():
            return
        if (failure := failure_of(self._require_health)) is not None:
            self._fail("broken", failure)
            if self._seen.candidate:
                self._revert()
            return
        self._healthy, self._failure = True, {}
        if not self._seen.candidate and not self._is_helper:
            self._cache.set(self._seen)

    def _require_health(self) -> None:
        if not self._is_helper and self._health() is False:
            raise _Unhealthy

    def _fail(self, verdict: str, failure: BaseException) -> None:
        self._interrupted = self._tasks.closing.is_set()
        is_result = isinstance(failure, _Unhealthy)
        text = "the health check returned false" if is_result else describe(failure)
        if text != self._failure.get("error") and not self._interrupted:
            log.warning("rejected the configuration: %s", text, exc_info=None if is_result else failure)
        self._failure = {verdict: True, "error": text}

    def _revert(self) -> None:
        self._changing, self._in_use = True, False
        base = self._base
        if base and (failure := failure_of(lambda: self._apply(base.folder()))) is not None and not self._interrupted:
            log.warning("cannot restore the configuration: %s", describe(failure), exc_info=failure)
        self._changing = False

    def _withdraw(self) -> None:
        if not self._tasks.crashed and not isinstance(self._fatal, RejectedError) and self._sibling.may_withdraw():
            report = self._reported if self._interrupted else self._report(self._seen)
            self._transport.send_final("POST", "folder", {**report, "stopping": True}, headers=self._sibling.headers())
