"""The client for asyncio. It runs a kvorum.Client on threads of its own, so a blocked event loop loses no lock or claim."""

import asyncio
import inspect
import os
import ssl
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Generator, Iterable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, AbstractContextManager, AsyncContextDecorator, asynccontextmanager, suppress
from contextvars import Context, copy_context
from functools import partial
from types import TracebackType
from typing import Any, TypeVar, overload

from . import _checks, _client, _registration
from ._batch import Enqueued, Job, listed
from ._callbacks import check_callback
from ._errors import ClosedError, LostError
from ._folder import Folder
from ._keys import Entry
from ._lock import Blocks, Lock, LockRequest
from ._registration import WEIGHT
from ._resolver import Selection
from ._tasks import Tasks, log
from ._timing import EXIT, RETRY, TTL
from ._transport import Response, cancellation
from ._worker import Claim, stop_workers

__all__ = ["Client", "Registration"]

_T = TypeVar("_T")

_REQUESTS_MAX = 64  # in progress; further ones wait
_CHECK_INTERVAL = 0.1  # seconds


class Client:
    """A kvorum.Client for asyncio, with the same arguments, methods and exceptions; help(kvorum.Client) describes them.

    Callbacks run on the event loop that has passed them, and may be coroutine functions. Each call has its own copy of the
    context variables that were set then. When a lock or claim is lost, a job times out, or the client closes, its task is
    cancelled. A cancelled request gets no further attempt, but one that was already sent may still be applied.
    """

    def __init__(self, url: str, user: str | None = None, *, ssl_context: ssl.SSLContext | None = None) -> None:
        self._client = _client.Client(url, user, ssl_context=ssl_context)
        self._tasks = self._client._tasks
        self._pools: dict[int, ThreadPoolExecutor] = {}  # by process, since a forked child lacks the threads

    async def call(
        self, method: str, path: str, body: bytes | str | None = None, retry_for: float = RETRY, **query: Any
    ) -> Response:
        """Send any request to a path below /api/v1/."""
        return await self._request(partial(self._client.call, method, path, body, retry_for, **query))

    @overload
    async def get(self, key: str | bytes, *, encoding: None = None) -> bytes | None: ...

    @overload
    async def get(self, key: str | bytes, *, encoding: str) -> str | None: ...

    async def get(self, key: str | bytes, *, encoding: str | None = None) -> bytes | str | None:
        """Return the value of a key, or None if it does not exist."""
        return await self._request(lambda: self._client.get(key, encoding=encoding))

    async def entry(self, key: str | bytes) -> Entry | None:
        """Return the value of a key with its revision, or None if it does not exist."""
        return await self._request(partial(self._client.entry, key))

    async def get_folder(self, prefix: str) -> Folder:
        """Return the keys below a prefix, which ends with a slash, at one revision."""
        return await self._request(partial(self._client.get_folder, prefix))

    async def subscribe(self, prefix: str, apply: Callable[[Folder], object]) -> None:
        """Pass a folder to apply, now and after its changes, until close()."""
        subscriber = self._client._subscriber(prefix, _OnLoop(self._tasks, "apply", apply))
        await self._request(subscriber.read)
        await _on_thread(subscriber.deliver)
        subscriber.start(resumes=False)

    async def put(
        self,
        key: str | bytes,
        value: bytes | str,
        *,
        ttl: int | None = None,
        fence: str | None = None,
        if_revision: int | None = None,
    ) -> int:
        """Write a key, and return the revision."""
        return await self._request(partial(self._client.put, key, value, ttl=ttl, fence=fence, if_revision=if_revision))

    async def delete(self, key: str | bytes, *, if_revision: int | None = None) -> bool:
        """Delete a key, and return whether it existed."""
        return await self._request(partial(self._client.delete, key, if_revision=if_revision))

    async def enqueue(
        self, queue: str, job: bytes | str, *, delay: int | None = None, attempts: int | None = None, id: str | None = None
    ) -> int:
        """Add a job, and return its number."""
        return await self._request(partial(self._client.enqueue, queue, job, delay=delay, attempts=attempts, id=id))

    async def enqueue_all(self, queue: str, jobs: Iterable[bytes | str | Job]) -> list[Enqueued]:
        """Add any number of jobs in their order, and return a result for each."""
        return await self._request(partial(self._client.enqueue_all, queue, listed(jobs)))

    async def cancel_job(self, queue: str, number: int) -> bool:
        """Delete a waiting or delayed job. Return False if there is no such job."""
        return await self._request(partial(self._client.cancel_job, queue, number))

    async def follow(
        self,
        prefix: str,
        machine: str,
        cache: str | os.PathLike[str],
        apply: Callable[[Folder], object],
        health: Callable[[], object] = lambda: None,
        *,
        tags: Iterable[str] = (),
    ) -> None:
        """Pass each version of a folder to apply until close(). Return once a version is in use."""
        applying, checking = _OnLoop(self._tasks, "apply", apply), _OnLoop(self._tasks, "health", health)
        follower = self._client._follower(prefix, machine, cache, applying, checking, tags)
        await _on_thread(partial(follower.start, resumes=False))

    def register(
        self,
        service: str,
        instance: str,
        addr: str,
        *,
        tags: Iterable[str] = (),
        weight: int = WEIGHT,
        meta: Mapping[str, str] | None = None,
        health: Callable[[], object] | None = None,
    ) -> "Registration":
        """Keep an instance registered until the result or the client is closed. It returns at once, so awaiting it is optional.

        While the event loop is blocked, health times out. Without health, the heartbeats stop, and the instance becomes silent.
        """
        checking = None if health is None else _OnLoop(self._tasks, "health", health)
        return Registration(self._client._registration(service, instance, addr, tags, weight, meta, checking))

    async def resolve(self, service: str, *, tags: Iterable[str] = ()) -> list[str]:
        """Return the addresses of a service's healthy instances that have all the tags. Only the first such call waits."""
        resolver, selection = self._client._resolver, Selection.of(service, tags)
        known = resolver.known(selection)
        return await self._request(partial(resolver.resolve, selection)) if known is None else known

    def lock(
        self, name: str, *, ttl: int = TTL, wait: float | None = None, min_hold: float = 0
    ) -> AbstractAsyncContextManager[Lock]:
        """Return a context manager for "async with". If the lock is lost, its block is cancelled, and it raises LostError."""
        return _Holding(partial(self._client._hold, LockRequest(name, ttl, wait, min_hold)))

    def campaign(
        self, name: str, value: str, *, ttl: int = TTL, wait: float | None = None, min_hold: float = 0
    ) -> AbstractAsyncContextManager[Lock]:
        """Return a context manager that holds the leadership of an election, as lock holds a lock."""
        _checks.check_proposal(value)
        return _Holding(partial(self._client._hold, LockRequest(name, ttl, wait, min_hold, value)))

    async def leader(self, name: str) -> str | None:
        """Return the value of the leader of an election, or None if it has none."""
        return await self._request(partial(self._client.leader, name))

    def work(
        self,
        queue: str,
        handle: Callable[[bytes, Claim], object],
        *,
        ttl: int = TTL,
        timeout: float | None = None,
        finish_wait: float = 0,
    ) -> Awaitable[None]:
        """Run handle(job, check) for one job at a time, until close(). It returns at once, so awaiting it is optional."""
        handling = _OnLoop(self._tasks, "handle", handle)
        # Unlike work, _work gives no time to finish at the end of the program, when the event loop no longer runs.
        self._client._work(queue, lambda job, check: handling.run(check, job, check), ttl, timeout, finish_wait)
        return _Done()

    async def close(self) -> None:
        """Cancel jobs, and withdraw registrations and reports. Wait up to 10 s for that, after any finish_wait."""
        await self.__aexit__(None, None, None)

    async def __aenter__(self) -> "Client":
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        """Close the client. After a failure, keep its reports, so that a rollout notices the crash."""
        self._tasks.begin_stop(error)
        try:
            if stop_workers(self._client._workers):
                await _on_thread(self._client._finish_jobs)
        finally:
            self._tasks.begin_close(error)  # at once, so that no callback starts before the thread does
        await _on_thread(self._client.close)
        if pool := self._pools.pop(os.getpid(), None):
            pool.shutdown(wait=False)

    async def _request(self, send: Callable[[], _T]) -> _T:
        if os.getpid() not in self._pools:
            self._pools[os.getpid()] = ThreadPoolExecutor(_REQUESTS_MAX, "kvorum: requests")
        context, cancelled = Context(), threading.Event()
        context.run(cancellation.set, cancelled)
        try:
            return await asyncio.wrap_future(self._pools[os.getpid()].submit(context.run, send))
        finally:
            cancelled.set()  # a repetition could otherwise overwrite a later write


class Registration:
    """A kvorum.Registration for asyncio. With "async with", it closes at the end of its block."""

    def __init__(self, registration: _registration.Registration) -> None:
        try:
            probe = _LoopProbe(asyncio.get_running_loop())
        except RuntimeError:  # the program registers before it starts its loop
            self._registration = registration._start()
        else:
            self._registration = registration._start(resumes=False, may_beat=probe.is_responsive)

    async def close(self) -> None:
        """Withdraw the instance, unless another process has registered it too. Call it before the program stops serving."""
        await _on_thread(self._registration.close)

    def __await__(self) -> Generator[None, None, "Registration"]:
        yield from ()
        return self

    async def __aenter__(self) -> "Registration":
        return self

    async def __aexit__(self, *failure: Any) -> None:
        await self.close()


class _LoopProbe:
    """Lets another thread find out whether an event loop is blocked. A loop that does not run is not."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._answered: threading.Event | None = None  # of the probe in progress

    def is_responsive(self) -> bool:
        if self._answered is None:
            self._answered = threading.Event()
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._answered.set)
        if not self._answered.wait(_CHECK_INTERVAL) and self._loop.is_running():
            return False
        self._answered = None
        return True


class _Done:
    def __await__(self) -> Generator[None, None, None]:
        yield from ()


def _on_thread(function: Callable[[], _T]) -> "asyncio.Future[_T]":
    """Call a function that may block for any time, and so must not occupy a pool."""
    result: Future[_T] = Future()
    result.set_running_or_notify_cancel()

    def run() -> None:
        try:
            result.set_result(function())
        except BaseException as error:
            result.set_exception(error)

    threading.Thread(target=run, name="kvorum: waiting", daemon=True).start()
    return asyncio.wrap_future(result)


class _OnLoop:
    """A callback that a background thread runs as a task on the application's event loop."""

    def __init__(self, tasks: Tasks, name: str, function: Callable[..., object]) -> None:
        check_callback(name, function)
        self._tasks = tasks
        self._function = function
        self._loop = asyncio.get_running_loop()
        self._context = copy_context()

    def __call__(self, *args: object) -> object:
        return self.run(self._tasks.check_open, *args)

    def run(self, check: Callable[[], None], *args: object) -> object:
        """Return when the task has ended. If check raises an exception before, cancel the task, and then raise that."""
        ended = threading.Event()
        task: asyncio.Task[tuple[object, BaseException | None]]
        cause: BaseException | None = None

        def start() -> None:
            nonlocal task
            task = self._loop.create_task(self._outcome(args))
            task.add_done_callback(lambda _: ended.set())

        def cancel(error: BaseException) -> None:
            nonlocal cause
            if task.cancel():
                cause = error

        self._schedule(start)
        is_cancelled = False
        while not ended.wait(_CHECK_INTERVAL):
            self._check_loop()
            try:
                check()
            except (LostError, ClosedError) as error:
                if not is_cancelled:
                    is_cancelled = True
                    self._schedule(partial(cancel, error))
        if cause:  # even if the callback has caught the cancellation, its work is not done
            raise cause
        if task.cancelled():  # asyncio.run may be ending the program, which is no failure of the callback
            self._tasks.closing.wait(EXIT)
        result, failure = task.result()
        if failure is not None:
            raise failure
        return result

    async def _outcome(self, args: tuple[object, ...]) -> tuple[object, BaseException | None]:
        """Return an exception instead of raising it, since SystemExit would end the event loop."""
        try:
            result = self._function(*args)
            while inspect.isawaitable(result) or isinstance(result, Future):
                result = await (asyncio.wrap_future(result) if isinstance(result, Future) else result)
            return result, None
        except (Exception, SystemExit) as error:
            return None, error

    def _schedule(self, action: Callable[[], None]) -> None:
        with suppress(RuntimeError):  # the loop is closed, which the next check finds
            self._loop.call_soon_threadsafe(action, context=self._context.copy())

    def _check_loop(self) -> None:
        """Stop the client's work once it cannot be done. A worker would otherwise use up the attempts of all jobs.

        The end of the loop is a failure only if the program outlives it. Otherwise the exit closes the client.
        """
        if self._loop.is_closed() or (self._tasks.closing.is_set() and not self._loop.is_running()):
            error = ClosedError("the event loop was closed before the client; use async with, or await close()")
            if not self._tasks.closing.wait(EXIT):
                log.error("%s", error)
                self._tasks.begin_close(error)
            raise error


class _Holding(AbstractAsyncContextManager[Lock], AsyncContextDecorator):
    """Holds a lock during each block that enters it, or during each call of a function that it decorates."""

    def __init__(self, locker: Callable[[threading.Event], AbstractContextManager[Lock]]) -> None:
        self._locker = locker
        self._blocks: Blocks[AbstractAsyncContextManager[Lock]] = Blocks()

    async def __aenter__(self) -> Lock:
        block = _hold(self._locker)
        lock = await block.__aenter__()
        self._blocks.add(asyncio.current_task(), block)
        return lock

    async def __aexit__(self, *failure: Any) -> bool | None:
        return await self._blocks.take(asyncio.current_task()).__aexit__(*failure)


@asynccontextmanager
async def _hold(locker: Callable[[threading.Event], AbstractContextManager[Lock]]) -> AsyncIterator[Lock]:
    """Let a thread acquire, watch and release a lock."""
    done = threading.Event()  # the block has ended
    abandoned = threading.Event()  # ends the wait, or the minimum hold
    loop, task = asyncio.get_running_loop(), asyncio.current_task()
    granted: asyncio.Future[Lock] = loop.create_future()
    loss: LostError | None = None
    is_inside = False

    def lose(error: LostError) -> None:
        nonlocal loss
        loss = error
        if is_inside and task:
            task.cancel()

    def hold() -> None:
        with locker(abandoned) as lock:
            loop.call_soon_threadsafe(granted.set_result, lock)
            try:
                while not done.wait(_CHECK_INTERVAL) and not loop.is_closed():
                    lock.check()
            except LostError as error:
                loop.call_soon_threadsafe(lose, error)
                done.wait()  # the lock may still be held, and must be until the block has ended

    holder = _on_thread(hold)
    holder.add_done_callback(lambda ended: ended.cancelled() or ended.exception())  # an abandoned wait needs no log line
    try:
        either: list[asyncio.Future[Any]] = [granted, holder]
        await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
        if not granted.done():
            await holder  # raises the reason
        if loss:
            raise loss
        is_inside = True
        yield granted.result()
    except KeyboardInterrupt:
        abandoned.set()
        raise
    except asyncio.CancelledError:
        abandoned.set()
        if loss is None or not is_inside or getattr(task, "cancelling", lambda: 1)() > 1:  # the application has cancelled it too
            raise
    finally:
        if loss and is_inside:
            getattr(task, "uncancel", lambda: 0)()  # since Python 3.11
        is_inside = False
        done.set()
        try:
            if granted.done():
                await holder
        except LostError as error:  # it must not replace an exception of the block
            loss = loss or error
        finally:
            abandoned.set()
    if loss:
        raise loss
