import os

from ._errors import UnavailableError
from ._tasks import Task, Tasks
from ._timing import BRIEF_RETRY, TTL
from ._transport import Transport, path_of


class Resolver:
    """Keeps the addresses of each service that was resolved. Only a process's first call for a service waits for a request."""

    def __init__(self, transport: Transport, tasks: Tasks) -> None:
        self._transport = transport
        self._tasks = tasks
        self._services: dict[tuple[int, str], _Service] = {}  # by the process whose thread refreshes it, and its name

    def known(self, name: str) -> list[str] | None:
        """Return the addresses if that needs no request."""
        service = self._services.get((os.getpid(), name))
        return None if service is None else list(service.addresses)

    def resolve(self, name: str) -> list[str]:
        if (addresses := self.known(name)) is not None:
            return addresses
        self._tasks.check_open()
        service = _Service(self._transport, name)
        try:
            service.refresh()
        except UnavailableError:
            inherited = [known for (_, other), known in list(self._services.items()) if other == name]
            if not inherited:
                raise
            service.addresses = inherited[-1].addresses
        if self._services.setdefault((os.getpid(), name), service) is service:
            self._tasks.start(Task(f"the instances of {name}", service.refresh, interval=0.5))
        return list(service.addresses)


class _Service:
    def __init__(self, transport: Transport, name: str) -> None:
        self.addresses: list[str] = []
        self._transport = transport
        self._path = path_of("services", name)
        self._poll: dict[str, object] = {}

    def refresh(self) -> None:
        """Read the list. After the first time, wait for a change."""
        body, headers = self._transport.send("GET", self._path, {"format": "text", **self._poll}, retry_for=BRIEF_RETRY)
        self.addresses = body.decode().split()
        self._poll = {"since": headers["Kvorum-Revision"], "wait": TTL}
