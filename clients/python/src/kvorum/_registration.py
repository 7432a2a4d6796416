import json
import mmap
import os
import threading
import time
from collections.abc import Callable, Mapping
from typing import Any

from ._errors import Error, describe
from ._monitor import Monitor
from ._process import Sibling, is_helper
from ._tasks import Finished, Task, Tasks, log
from ._timing import BRIEF_RETRY, TTL
from ._transport import Transport, path_of

WEIGHT = 100  # the default
_TICK = 0.25  # the seconds within which a change of the health, or the parent's close, is noticed


class Registration:
    """A registered instance. As a context manager, it closes at the end of its block."""

    # Each process sends its own heartbeats, and the server withdraws the instance when the last one has stopped. A forked child
    # continues them, so that a program can become a daemon. But most children only serve their parent's connections, so they stop
    # when the parent closes explicitly. The parent tells them through shared memory, which survives a restart of the proxy. It
    # also tells the server, so that the instance is gone when close returns.

    def __init__(
        self,
        transport: Transport,
        tasks: Tasks,
        service: str,
        instance: str,
        query: Mapping[str, object],
        health: Callable[[], object] | None,
    ) -> None:
        self._transport = transport
        self._tasks = tasks
        self._subject = path_of("services", service)
        self._path = path_of("services", service, instance)
        self._name = f"the registration of {self._path}"
        self._query = {**query, "ttl": TTL}
        self._monitor = Monitor(health) if health else None
        self._sibling = Sibling()
        self._registrant, self._registrant_id = os.getpid(), self._sibling.id
        self._ended = mmap.mmap(-1, 1)  # 1 once the registrant has closed explicitly
        self._is_closed = False

        self._sending = threading.RLock()  # keeps a heartbeat from undoing the withdrawal; close may run in a signal handler
        self._sender: int | None = None  # the process that has sent heartbeats, until it has withdrawn
        self._sent = -float("inf")  # the time.monotonic() of the last successful heartbeat
        self._failing = ""  # as that heartbeat has reported
        self._has_rival = False  # it has replaced another process's registration

    def close(self) -> None:
        """Withdraw the instance, unless another process has registered it too. Call it before the program stops serving.

        It also ends the registration in the children that this process has forked. A failure is logged, and the
        instance then expires.
        """
        try:
            self._withdraw()
        except Error as error:
            log.warning("%s: %s", self._name, describe(error))

    def __enter__(self) -> "Registration":
        return self

    def __exit__(self, *failure: Any) -> None:
        self.close()

    def _start(self, *, resumes: bool = True, may_beat: Callable[[], bool] = lambda: True) -> "Registration":
        """resumes says whether the registration continues in a forked child. While may_beat returns False, it may expire."""
        if self._monitor:
            self._tasks.start(self._monitor.task(self._path, self._subject, resumes=resumes))
        resume = self._resume if resumes else None
        self._tasks.start(Task(self._name, lambda: self._step(may_beat), _TICK, self._withdraw, resume, self._subject))
        return self

    def _step(self, may_beat: Callable[[], bool]) -> None:
        if self._is_closed or self._ended[0]:
            raise Finished
        failing = self._monitor.verdict() if self._monitor else ""
        if failing is None:  # a report of its start would take the instance of its siblings out of traffic
            return
        is_due = time.monotonic() - self._sent > TTL / 3 - _TICK
        if bool(failing) != bool(self._failing) or (is_due and (failing or may_beat())):
            with self._sending:
                self._sender = os.getpid()  # first, so that _withdraw either sees this or prevents the heartbeat
                if not self._is_closed:
                    self._beat(failing)

    def _beat(self, failing: str) -> None:
        began, query = time.monotonic(), {**self._query, "failing": failing or None}
        lineage = {} if os.getpid() == self._registrant else {"parent": self._registrant_id}
        response = self._transport.send("PUT", self._path, query, headers=self._sibling.headers(**lineage), retry_for=BRIEF_RETRY)
        self._sibling.note(response)
        if failing and not self._failing:
            log.warning("%s: out of traffic: %s", self._name, failing)
        self._sent, self._failing = began, failing
        if (replaced := json.loads(response.body).get("replaced")) and not self._has_rival:
            self._has_rival = True
            remedy = "if that still runs, give each address its own instance"
            log.warning("%s: replaced another process's (%s); %s", self._name, replaced, remedy)

    def _withdraw(self) -> None:
        self._is_closed = True
        if self._monitor:
            self._monitor.stop()
        if ends_children := os.getpid() == self._registrant and not self._tasks.is_exiting:
            self._ended[0] = 1
        if self._sender != os.getpid():
            return
        with self._sending:
            try:
                if self._sender and self._sibling.may_withdraw():
                    self._transport.send_final("DELETE", self._path, headers=self._sibling.headers(children=int(ends_children)))
            finally:
                self._sender = None

    def _resume(self) -> bool:
        if is_helper():  # the orphan of a pool must not keep a dead service listed
            return False
        self._sending, self._sent = threading.RLock(), -float("inf")  # a thread of the parent may have held the lock
        self._sibling.forked(self._tasks.parent)
        self._tasks.observe_exit()
        return True
