"""How this process describes itself to the server."""

import os
import socket
import sys
import uuid
from urllib.parse import urlencode

from ._transport import Response


def process_name() -> str:
    """Return the name under which operators see a holder or worker."""
    script = sys.argv[0] if sys.argv else ""
    program = os.path.basename(os.path.dirname(script) if script.endswith("__main__.py") else script)
    if not program or program.startswith("-"):  # as in python -c
        program = "python"
    name = f"{program[:60]} on {socket.gethostname()[:100]} (PID {os.getpid()})"
    return name.encode(errors="replace").decode()


def is_helper() -> bool:
    """Return whether multiprocessing, or Celery's copy of it, has started this process. They end it without any cleanup."""
    standard, celery = sys.modules.get("multiprocessing"), sys.modules.get("billiard.process")
    if celery and celery.current_process().name != "MainProcess":
        return True
    return standard is not None and (standard.parent_process() is not None or _is_preparing())


def _is_pooled() -> bool:
    """Return whether a pool of the standard library may end this process at any time.

    Servers such as uvicorn and Hypercorn also start their workers with multiprocessing, but the death of those is a crash. Only
    the target of a process tells the two apart, so this is true until the target is known.
    """
    standard = sys.modules.get("multiprocessing")
    if standard is None:
        return False
    if standard.parent_process() is None:
        return _is_preparing()
    target = getattr(standard.current_process(), "_target", None)
    return getattr(target, "__module__", None) in ("multiprocessing.pool", "concurrent.futures.process")


def _is_preparing() -> bool:
    """For a process without a parent_process, return whether it is a child that has yet to get one, or the fork server.

    Both import the program's modules. Only the command line identifies them for that whole time.
    """
    is_fork_server = any("from multiprocessing.forkserver import main" in argument for argument in sys.orig_argv)
    return is_fork_server or "--multiprocessing-fork" in sys.orig_argv


class Sibling:
    """Identifies this process among those that share a machine's report or an instance. The server combines their requests."""

    def __init__(self) -> None:
        self._fields = {"host": socket.gethostname(), "id": str(uuid.uuid4())}
        self._parent: int | None = None  # from which this process has inherited its part

    def forked(self, parent: int | None) -> None:
        """Become a sibling of the parent."""
        self._parent = parent
        self._fields.update(id=str(uuid.uuid4()), helper=str(int(is_helper())))

    def may_withdraw(self) -> bool:
        """Return False in a child unless the server knows siblings. An earlier version would withdraw the parent too."""
        return self._parent != os.getppid() or "group" in self._fields

    @property
    def id(self) -> str:
        return self._fields["id"]

    def headers(self, **fields: object) -> dict[str, str]:
        pooled = {"helper": "1"} if _is_pooled() else {}
        return {"Kvorum-Process": urlencode({**self._fields, **fields, **pooled, "name": process_name()}, errors="replace")}

    def note(self, response: Response) -> None:
        if token := response.headers["Kvorum-Group"]:
            self._fields["group"] = token
