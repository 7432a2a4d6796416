from ._process import Sibling, is_helper
from ._tasks import Task, Tasks
from ._timing import BRIEF_RETRY, TTL
from ._transport import Transport, path_of


class Registration:
    """Sends the heartbeats of an instance. The server withdraws it when the last process that does so has stopped."""

    def __init__(self, transport: Transport, service: str, instance: str, addr: str, tags: list[str]) -> None:
        self._transport = transport
        self._subject = path_of("services", service)
        self._path = path_of("services", service, instance)
        self._query = {"addr": addr, "ttl": TTL, "tag": tags}
        self._sibling = Sibling()

    def start(self, tasks: Tasks) -> None:
        name = f"the registration of {self._path}"
        tasks.start(
            Task(name, self._beat, TTL / 3, last=self._withdraw, resume=lambda: self._resume(tasks), subject=self._subject)
        )

    def _beat(self) -> None:
        headers = self._sibling.headers()
        self._sibling.note(self._transport.send("PUT", self._path, self._query, headers=headers, retry_for=BRIEF_RETRY))

    def _withdraw(self) -> None:
        if self._sibling.may_withdraw():
            self._transport.send_final("DELETE", self._path, headers=self._sibling.headers())

    def _resume(self, tasks: Tasks) -> bool:
        if is_helper():  # the orphan of a pool must not keep a dead service listed
            return False
        self._sibling.forked(tasks.parent)
        tasks.observe_exit()
        return True
