import threading
import uuid
from collections.abc import Callable
from contextlib import suppress
from enum import Enum, auto

from ._cache import Cache
from ._callbacks import UnfinishedError, is_stalled
from ._errors import RejectedError, describe
from ._folder import Content, Folder
from ._forks import Forks
from ._process import Sibling
from ._tasks import Finished, Task, Tasks, failure_of, log
from ._timing import BRIEF_RETRY, CACHE_DELAY, WAIT
from ._transport import Transport


class _State(Enum):
    """What has become of the last content from the cluster. test/clients checks the transitions in all libraries."""

    STARTING = auto()  # there is none yet
    APPLYING = auto()  # apply is running, for that content or for the base
    UNCHECKED = auto()  # it is in use, and the health check is due
    HEALTHY = auto()  # it is in use. A candidate is checked again after each poll, and other content is cached
    UNHEALTHY = auto()  # it is not a candidate, so it stays in use, and is checked again after each poll
    REVERTED = auto()  # it is an unhealthy candidate, which the base has replaced at once, even without a connection
    REJECTED = auto()  # apply has failed, and the base is in use. Unless it is a candidate, it is tried again after each poll
    INTERRUPTED = auto()  # a callback has failed while the client was closing, which may be the cause


# The parameter with which a poll reports the failure of a state.
_VERDICTS = {_State.UNHEALTHY: "broken", _State.REVERTED: "broken", _State.REJECTED: "failed"}


class _Unhealthy(Exception):
    """A health check has returned False."""


class Follower:
    """Passes the versions of a folder to the application, and reports the results to rollouts.

    Each poll reports on the content of the previous response, and confirms it unless it names a failure. So the health check runs
    between any change and the next poll. In the state INTERRUPTED, the last poll repeats the previous report, so that it neither
    rejects nor confirms the content.

    The first content comes from the cluster. The application starts from the cache only if a request fails, if the store has lost
    the folder, or if apply rejects content that is not a candidate.

    Each process of a service has a follower of its own, and the server confirms only what all of them have confirmed.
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
        self._forks = Forks(tasks, self._name)
        self._cache = Cache(cache, prefix)
        self._cached: Content | None = None  # what the cache had at the start, until the application has some content
        self._base: Content | None = None  # the last content that was applied, and was not a candidate
        self._seen: Content | None = None  # the content that the next poll reports on
        self._state = _State.STARTING  # of that content
        self._error = ""  # the last failure of a callback, until some content is healthy
        self._reported: dict[str, object] = {}  # by the previous poll

    def start(self, *, resumes: bool = True) -> None:
        """Return once a version is in use. resumes says whether the callbacks can run in a forked child."""
        self._forks.start()
        self._cached = self._cache.load()
        resume = self._resume if resumes else self._forks.refuse_child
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
        self._forks.enter_child()
        self._configured = threading.Event()  # a thread of the parent may have held its lock
        self._configured.set()
        if self._state is _State.APPLYING:  # the application may have any content
            self._state, self._seen, self._base = _State.STARTING, None, None
            self._forks.version = str(self._reported.get("version", ""))
        return True

    def _step(self) -> None:
        if self._state is _State.INTERRUPTED or self._tasks.crashed:  # the client may stay open for its jobs
            raise Finished
        self._forks.require_parent()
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
        if self._state is _State.INTERRUPTED:
            return self._reported
        failure = {_VERDICTS[self._state]: True, "error": self._error} if self._state in _VERDICTS else {}
        return {**self._identity, **failure, "version": known.version if known else self._forks.version}

    def _poll(self, known: Content | None, *, waits: bool = True) -> Content:
        if self._state not in _VERDICTS:
            self._forks.await_children()
        self._reported = self._report(known)
        waits = waits and not self._forks.is_unannounced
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
        self._forks.is_unannounced = False
        self._sibling.note(response)
        return known if known and not response.body else Content.parse(response.body, self._prefix)

    def _give_up(self, error: BaseException) -> None:
        """If start still waits, make it raise an error, and end the task."""
        if not self._configured.is_set():
            self._fatal = error
            raise Finished

    def _adopt(self, content: Content) -> None:
        if self._state is _State.STARTING and self._base:
            # The first poll only announces the process. The second has the cached version, which reveals a lost store.
            self._seen, self._state = self._base, _State.UNCHECKED
        elif not self._seen or content.version != self._seen.version:
            self._change(content)
        elif self._state is _State.REJECTED and not content.candidate:
            self._change(content)

    def _change(self, content: Content) -> None:
        self._state, self._seen = _State.APPLYING, content
        if (failure := failure_of(lambda: self._apply(content.folder()))) is not None:
            if isinstance(failure, UnfinishedError):
                self._give_up(failure)
            self._fail(_State.REJECTED, failure)
            if not content.candidate:  # the current release follows a rejected candidate
                self._start_from_cache()
            return
        self._base = (self._base or self._cached) if content.candidate else content
        self._cached = None
        self._state = _State.UNCHECKED
        self._forks.note_change()
        self._configured.set()

    def _needs_check(self) -> bool:
        if self._state is _State.HEALTHY:
            return self._seen is not None and self._seen.candidate
        return self._state in (_State.UNCHECKED, _State.UNHEALTHY)

    def _check_health(self) -> None:
        if not self._seen or not self._needs_check():
            return
        if (failure := failure_of(self._require_health)) is not None:
            self._fail(_State.REVERTED if self._seen.candidate else _State.UNHEALTHY, failure)
            return
        self._state, self._error = _State.HEALTHY, ""
        if not self._seen.candidate and not self._forks.is_helper:
            self._cache.set(self._seen)

    def _require_health(self) -> None:
        if not self._forks.is_helper and self._health() is False:
            raise _Unhealthy

    def _fail(self, state: _State, failure: BaseException) -> None:
        """Enter the state that follows the failure of a callback."""
        is_interrupted, is_result = self._tasks.is_stopping, isinstance(failure, _Unhealthy)
        text = "the health check returned false" if is_result else describe(failure)
        if text != self._error and not is_interrupted:
            log.warning("rejected the configuration: %s", text, exc_info=None if is_result else failure)
        self._error = text
        if state is not _State.UNHEALTHY:
            self._revert()
        self._state = _State.INTERRUPTED if is_interrupted else state

    def _revert(self) -> None:
        self._state, base = _State.APPLYING, self._base
        if base and (failure := failure_of(lambda: self._apply(base.folder()))) is not None and not self._tasks.closing.is_set():
            log.warning("cannot restore the configuration: %s", describe(failure), exc_info=failure)

    def _withdraw(self) -> None:
        if not self._tasks.crashed and not isinstance(self._fatal, RejectedError) and self._sibling.may_withdraw():
            report = {**self._report(self._seen), "stopping": True}
            self._transport.send_final("POST", "folder", report, headers=self._sibling.headers())
