import os
from collections.abc import Iterable
from typing import NamedTuple

from ._checks import instance_tags
from ._errors import UnavailableError
from ._tasks import Task, Tasks
from ._timing import BRIEF_RETRY, TTL
from ._transport import Transport, path_of


class Selection(NamedTuple):
    """The instances of a service that have all the tags."""

    service: str
    tags: frozenset[str]

    @classmethod
    def of(cls, service: str, tags: Iterable[str]) -> "Selection":
        return cls(service, frozenset(instance_tags(tags)))


class Resolver:
    """Keeps the addresses of each selection that was resolved. Only a process's first call for one waits for a request."""

    def __init__(self, transport: Transport, tasks: Tasks) -> None:
        self._transport = transport
        self._tasks = tasks
        self._services: dict[tuple[int, Selection], _Service] = {}  # also by the process whose thread refreshes it

    def known(self, selection: Selection) -> list[str] | None:
        """Return the addresses if that needs no request."""
        service = self._services.get((os.getpid(), selection))
        return None if service is None else list(service.addresses)

    def resolve(self, selection: Selection) -> list[str]:
        if (addresses := self.known(selection)) is not None:
            return addresses
        self._tasks.check_open()
        service = _Service(self._transport, selection)
        try:
            service.refresh()
        except UnavailableError:
            inherited = [known for (_, other), known in list(self._services.items()) if other == selection]
            if not inherited:
                raise
            service.addresses = inherited[-1].addresses
        if self._services.setdefault((os.getpid(), selection), service) is service:
            self._tasks.start(Task(f"the instances of {selection.service}", service.refresh, interval=0.5))
        return list(service.addresses)


class _Service:
    def __init__(self, transport: Transport, selection: Selection) -> None:
        self.addresses: list[str] = []
        self._transport = transport
        self._path = path_of("services", selection.service)
        self._query = {"format": "text", "tag": sorted(selection.tags)}
        self._poll: dict[str, object] = {}

    def refresh(self) -> None:
        """Read the list. After the first time, wait for a change."""
        body, headers = self._transport.send("GET", self._path, {**self._query, **self._poll}, retry_for=BRIEF_RETRY)
        self.addresses = body.decode().split()
        self._poll = {"since": headers["Kvorum-Revision"], "wait": TTL}
