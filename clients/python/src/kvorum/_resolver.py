import threading

from ._tasks import Tasks
from ._timing import BRIEF_RETRY, TTL
from ._transport import Transport, path_of


class Resolver:
    """Keeps the addresses of each service that was resolved. Only the first call for a service waits for a request."""

    def __init__(self, transport: Transport, tasks: Tasks) -> None:
        self._transport = transport
        self._tasks = tasks
        self._lock = threading.Lock()  # guards additions to _services
        self._services: dict[str, _Service] = {}

    def resolve(self, name: str) -> list[str]:
        if name not in self._services:
            self._tasks.check_open()
            service = _Service(self._transport, name)
            service.refresh()
            with self._lock:
                if self._services.setdefault(name, service) is service:
                    self._tasks.repeat(f"the instances of {name}", service.refresh, interval=0.5)
        return list(self._services[name].addresses)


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
