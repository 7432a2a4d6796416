import json
import math
import os
import ssl
import threading
import uuid
from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractContextManager
from functools import partial
from types import TracebackType
from typing import Any, overload

from . import _checks, _keys
from ._batch import Enqueued, Job, enqueue_all
from ._callbacks import blocking
from ._election import read_leader
from ._errors import RejectedError
from ._folder import Folder, folder_of
from ._follower import Follower
from ._keys import Entry
from ._lock import Holding, Lock, LockRequest, hold_lock
from ._process import is_helper
from ._registration import WEIGHT, Registration
from ._resolver import Resolver, Selection
from ._subscriber import Subscriber
from ._tasks import Tasks
from ._timing import RETRY, TTL
from ._transport import Response, Transport, bytes_of, path_of
from ._worker import Claim, Limits, Worker, stop_workers


class Client:
    """A client of kvorum's HTTP API. All threads of a process can share one.

    Requests are repeated for 30 s while the cluster is unavailable, and then raise UnavailableError. Other failures raise
    RejectedError. Text is sent as UTF-8. Background work runs on daemon threads, and logs its failures to the logger "kvorum".

    A callback is done when it returns, or when the concurrent.futures.Future that it returns is done. One that is asynchronous or
    a generator is refused with TypeError; use kvorum.aio.Client for coroutines.

    A forked child can use its parent's client. Its background work continues there, except for locks and workers.

    Args:
        url: The address of a local proxy, which fails over between the members.
        user: NAME:PASSWORD, if authentication is enabled.
        ssl_context: For an https URL. The default trusts the system's CAs, or those in the file SSL_CERT_FILE.
    """

    def __init__(self, url: str, user: str | None = None, *, ssl_context: ssl.SSLContext | None = None) -> None:
        self._tasks = Tasks()
        self._transport = Transport(url, user, ssl_context, self._tasks)
        self._resolver = Resolver(self._transport, self._tasks)
        self._workers: list[Worker] = []
        self._registrations: list[Registration] = []

    def call(self, method: str, path: str, body: bytes | str | None = None, retry_for: float = RETRY, **query: Any) -> Response:
        """Send any request to a path below /api/v1/, and repeat it for retry_for seconds.

        All attempts have the same idempotency key, so a put, delete, enqueue or take has one effect. In the query, a list
        repeats its parameter, and None omits it.
        """
        send = self._transport.send if method.upper() in ("GET", "HEAD") else self._transport.write
        return send(method, path, query, body, retry_for=retry_for)

    @overload
    def get(self, key: str | bytes, *, encoding: None = None) -> bytes | None: ...

    @overload
    def get(self, key: str | bytes, *, encoding: str) -> str | None: ...

    def get(self, key: str | bytes, *, encoding: str | None = None) -> bytes | str | None:
        """Return the value of a key, or None if it does not exist. With an encoding, return it as text."""
        if (entry := self.entry(key)) is None:
            return None
        try:
            return entry.value.decode(encoding) if encoding else entry.value
        except UnicodeDecodeError as error:
            error.reason += "; omit encoding to get the bytes"
            raise

    def entry(self, key: str | bytes) -> Entry | None:
        """Return the value of a key with its revision, or None if it does not exist."""
        return _keys.read(self._transport, key)

    def get_folder(self, prefix: str) -> Folder:
        """Return the keys below a prefix, which ends with a slash, at one revision."""
        _checks.check_folder(prefix)
        return folder_of(json.loads(self._transport.send("GET", "folder", {"prefix": prefix}).body))

    def subscribe(self, prefix: str, apply: Callable[[Folder], object]) -> None:
        """Pass a folder to apply, now and after its changes, until close(). It needs only the permission to read the folder.

        The first call of apply runs on this thread, and its exception is raised here. During an outage, subscribe waits for it.
        Later calls run on a background thread, and are repeated every 5 s while they raise an exception. Several changes may
        arrive in one call. Unlike follow, it has no cache, and receives a release only after its rollout.
        """
        subscriber = self._subscriber(prefix, apply)
        subscriber.read()
        subscriber.deliver()
        subscriber.start()

    def _subscriber(self, prefix: str, apply: Callable[[Folder], object]) -> Subscriber:
        _checks.check_folder(prefix)
        return Subscriber(self._transport, self._tasks, prefix, blocking("apply", apply))

    def put(
        self,
        key: str | bytes,
        value: bytes | str,
        *,
        ttl: int | None = None,
        fence: str | None = None,
        if_revision: int | None = None,
    ) -> int:
        """Write a key, and return the revision.

        Args:
            ttl: The seconds after which the key expires, unless it is written again.
            fence: The fence of a lock. If that is no longer held, the write is rejected with status 412. It excludes ttl.
            if_revision: Write only if the key still has the revision from entry, or for 0, if it does not exist. Otherwise, raise
                ConflictError, or with a fence, RejectedError.
        """
        response = _keys.write(self._transport, "PUT", {"key": key, "ttl": ttl, "fence": fence}, bytes_of(value), if_revision)
        return int(json.loads(response.body)["revision"])

    def delete(self, key: str | bytes, *, if_revision: int | None = None) -> bool:
        """Delete a key, and return whether it existed. if_revision works as for put."""
        return bool(json.loads(_keys.write(self._transport, "DELETE", {"key": key}, None, if_revision).body)["deleted"])

    def enqueue(
        self, queue: str, job: bytes | str, *, delay: int | None = None, attempts: int | None = None, id: str | None = None
    ) -> int:
        """Add a job, and return its number.

        Args:
            delay: The seconds before a worker can take the job.
            attempts: The attempts after which the job is dead; by default 18.
            id: A deduplication ID. For ten minutes, the queue adds no other job with it.
        """
        # Unlike the idempotency key, an ID also recognizes a repetition after a cutover.
        identity = {"id": str(uuid.uuid4()), "id_ttl": RETRY + 60} if id is None else {"id": id}
        query = {"delay": delay, "attempts": attempts, **identity}
        response = self._transport.write("POST", path_of("queues", queue), query, bytes_of(job))
        return int(json.loads(response.body)["id"])

    def enqueue_all(self, queue: str, jobs: Iterable[bytes | str | Job]) -> list[Enqueued]:
        """Add any number of jobs in their order, many in each request, and return a result for each.

        The call is not atomic. If any job is refused or uncertain, it raises EnqueueError, whose results say which.
        """
        return enqueue_all(self._transport, queue, jobs)

    def cancel_job(self, queue: str, number: int) -> bool:
        """Delete a waiting or delayed job by the number from enqueue. Return False if there is no such job.

        If a worker has claimed the job, or if it is dead, raise RejectedError with status 409. After UnavailableError,
        the job may have been canceled.
        """
        _checks.check_queue(queue)
        _checks.check_job_number(number)
        try:
            self._transport.write("DELETE", path_of("queues", queue, "jobs", str(number)))
        except RejectedError as error:
            if error.status == 404 and error.details:  # without details, the server has no such route
                return False
            raise
        return True

    def follow(
        self,
        prefix: str,
        machine: str,
        cache: str | os.PathLike[str],
        apply: Callable[[Folder], object],
        health: Callable[[], object] = lambda: None,
        *,
        tags: Iterable[str] = (),
    ) -> None:
        """Pass each version of a folder to apply until close(), and take part in its rollouts. Return once a version is in use.

        Both functions run on a background thread, and together must take less than 5 s. An exception from either, or False
        from health, reports a failure, which ends a rollout.

        Args:
            prefix: The folder, which ends with a slash.
            machine: The name of this machine in reports. The processes of a service may share it, if they use the same proxy.
            cache: A file from which the program starts if the cluster is unavailable for 2 s. Those processes may share it too.
            apply: Puts the keys into use.
            health: Runs after each change, which may be before follow returns. It then runs every second while the change is a
                candidate, or until it passes.
            tags: By these, a stage of a rollout can select the machine.
        """
        self._follower(prefix, machine, cache, apply, health, tags).start()

    def _follower(
        self,
        prefix: str,
        machine: str,
        cache: str | os.PathLike[str],
        apply: Callable[[Folder], object],
        health: Callable[[], object],
        tags: Iterable[str],
    ) -> Follower:
        _checks.check_folder(prefix)
        _checks.check_machine(machine)
        apply, health, tags = blocking("apply", apply), blocking("health", health), _checks.machine_tags(tags)
        return Follower(self._transport, self._tasks, prefix, machine, os.path.abspath(cache), apply, health, tags)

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
    ) -> Registration:
        """Keep an instance with the address HOST:PORT registered until the result or the client is closed. Return at once.

        Several processes of a machine may register the same instance, which the last one then withdraws. The names consist of
        lowercase letters, digits and hyphens. An invalid argument raises ValueError.

        Args:
            weight: The instance's share of the traffic, from 1 to 65535.
            meta: Texts for the service's clients.
            health: Runs every second on a background thread. It fails if it raises an exception, returns False, or takes 1.5 s.
                The instance gets traffic once it passes. Afterwards, two consecutive results change that.
        """
        return self._registration(service, instance, addr, tags, weight, meta, health)._start()

    def _registration(
        self,
        service: str,
        instance: str,
        addr: str,
        tags: Iterable[str],
        weight: int,
        meta: Mapping[str, str] | None,
        health: Callable[[], object] | None,
    ) -> Registration:
        _checks.check_label("service", service)
        _checks.check_label("instance", instance)
        if addr is not None:
            _checks.check_address(addr)
        pairs = None if meta is None else _checks.meta_pairs(meta)
        query = {"addr": addr, "tag": _checks.instance_tags(tags), "weight": _checks.check_weight(weight), "meta": pairs}
        check = None if health is None else blocking("health", health)
        registration = Registration(self._transport, self._tasks, service, instance, query, check)
        self._registrations.append(registration)
        return registration

    def resolve(self, service: str, *, tags: Iterable[str] = ()) -> list[str]:
        """Return the addresses of a service's healthy instances that have all the tags, or the last known ones during an outage.

        Only the first call for a service and its tags waits or fails. A thread then keeps the list current until close().
        """
        return self._resolver.resolve(Selection.of(service, tags))

    def lock(self, name: str, *, ttl: int = TTL, wait: float | None = None, min_hold: float = 0) -> AbstractContextManager[Lock]:
        """Return a context manager that waits for a lock, renews it, and releases it.

        If the lock was lost during a block, the end of the block raises LostError. close() ends the wait with ClosedError.
        The result can be used for any number of blocks, but a lock is not reentrant: a nested block waits for the outer one.

        Args:
            ttl: The seconds after which the lock expires if this process stops renewing it.
            wait: The seconds after which BusyError is raised if others still hold the lock. It may be 0; None sets no limit.
                In an outage, UnavailableError is raised instead, after at least 2 s. If the cluster is unavailable from the
                start, it is raised after at most 30 s.
            min_hold: The least seconds for which the lock is held. The end of a shorter block waits for them, even after an
                exception. KeyboardInterrupt and close() free the lock early.
        """
        return Holding(partial(self._hold, LockRequest(name, ttl, wait, min_hold), None))

    def campaign(
        self, name: str, value: str, *, ttl: int = TTL, wait: float | None = None, min_hold: float = 0
    ) -> AbstractContextManager[Lock]:
        """Return a context manager that waits for the leadership of an election, and resigns after its block.

        It is a lock with a value that leader returns to others, such as an address, and has the same arguments. It also waits for
        a cluster that is unavailable from the start.
        """
        _checks.check_proposal(value)
        return Holding(partial(self._hold, LockRequest(name, ttl, wait, min_hold, value), None))

    def _hold(self, request: LockRequest, abandoned: threading.Event | None) -> AbstractContextManager[Lock]:
        return hold_lock(self._transport, self._tasks, request, abandoned)

    def leader(self, name: str) -> str | None:
        """Return the value of the leader of an election, or None if it has none."""
        return read_leader(self._transport, name)

    def work(
        self,
        queue: str,
        handle: Callable[[bytes, Claim], object],
        *,
        ttl: int = TTL,
        timeout: float | None = None,
        finish_wait: float = 0,
    ) -> None:
        """Call handle(job, check) for one job at a time on a background thread, until close(). Return at once.

        check raises LostError when the work must stop; call it at least every 2 s. The job is acknowledged when handle returns.
        After any exception, including SystemExit, the job is retried and the worker continues. PermanentError makes the job dead
        at once, and RetryError sets the delay of the retry. check.id is the job's number, and check.attempt counts its attempts.

        Args:
            ttl: The seconds after which another worker gets the job if this process stops renewing its claim.
            timeout: The seconds after which check raises LostError. If handle has not returned 3 s later, the attempt fails, and
                the worker continues on another thread.
            finish_wait: The seconds for which close(), or a normal end of the program, lets a running job continue. The client
                remains usable meanwhile.
        """
        self._work(queue, handle, ttl, timeout, finish_wait)
        if finish_wait:
            self._tasks.finish_jobs = self._finish_jobs
            self._tasks.observe_exit(is_child=is_helper())

    def _work(
        self, queue: str, handle: Callable[[bytes, Claim], object], ttl: int, timeout: float | None, finish_wait: float
    ) -> None:
        _checks.check_queue(queue)
        _checks.check_limits(timeout, finish_wait)
        limits = Limits(_checks.check_ttl(ttl), timeout or math.inf, finish_wait)
        worker = Worker(self._transport, self._tasks, queue, blocking("handle", handle), limits)
        worker.start()
        self._workers.append(worker)

    def _finish_jobs(self) -> None:
        if finishing := stop_workers(self._workers):
            for registration in list(self._registrations):  # a stopping service must not stay listed while it waits
                registration.close()
        for worker in finishing:
            worker.await_job()

    def close(self) -> None:
        """Withdraw registrations, interrupt jobs after their finish_wait, and withdraw reports. Wait up to 10 s more for that.

        Afterwards, requests are no longer repeated, and new locks and background work raise ClosedError. A client that follows
        a folder also closes when the program returns or exits with 0. A rollout treats any other exit as a crash.
        """
        self._tasks.begin_stop(None)
        try:
            self._finish_jobs()
        finally:  # KeyboardInterrupt ends only that wait
            self._tasks.close()
            self._transport.close()

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        """Close the client. After a failure, keep its reports, so that a rollout notices the crash."""
        self._tasks.begin_stop(error)
        self.close()
