import os
import selectors
import ssl
import threading
from collections import defaultdict, deque
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.client import HTTPConnection, HTTPSConnection
from urllib.parse import urlsplit

from . import _green

_IDLE_MAX = 16

_Idle = deque[tuple[int, HTTPConnection]]  # with the ID of the process that used each one


class Connections:
    """The connections to one server. All threads share the idle ones, except under gevent."""

    def __init__(self, url: str, ssl_context: ssl.SSLContext | None) -> None:
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise ValueError("the URL must begin with http:// or https://, as in http://127.0.0.1:23790")
        self._tls = (ssl_context or ssl.create_default_context()) if parts.scheme == "https" else None
        self._host, self._port = parts.hostname, parts.port or (443 if self._tls else 80)
        self._idle: defaultdict[int, _Idle] = defaultdict(deque)  # by _scope()
        self._closed = False

    @contextmanager
    def borrow(self, timeout: float) -> Iterator[HTTPConnection]:
        """Yield a connection for one request. It is reused unless the block raises an exception."""
        idle = self._idle[_scope()]
        connection = self._reuse(idle, timeout) or self._create(timeout)
        try:
            yield connection
        except BaseException:
            connection.close()
            raise
        if self._closed or len(idle) >= _IDLE_MAX:
            connection.close()
        else:
            idle.append((os.getpid(), connection))

    def close(self) -> None:
        """Close the idle connections, and each other one after its request."""
        self._closed = True
        for idle in list(self._idle.values()):
            with suppress(IndexError):
                while True:
                    idle.pop()[1].close()

    def _create(self, timeout: float) -> HTTPConnection:
        if self._tls:
            return HTTPSConnection(self._host, self._port, timeout=timeout, context=self._tls)
        return HTTPConnection(self._host, self._port, timeout=timeout)

    def _reuse(self, idle: _Idle, timeout: float) -> HTTPConnection | None:
        while True:
            try:
                process, connection = idle.pop()
            except IndexError:
                return None
            if process == os.getpid() and _is_open(connection):  # after a fork, the parent still uses its connections
                connection.sock.settimeout(timeout)
                return connection
            connection.close()


def _scope() -> int:
    """Identify the threads that can share a connection. A socket of gevent works only in the native thread that created it."""
    return threading.get_native_id() if _green.is_green() else 0


def _is_open(idle: HTTPConnection) -> bool:
    if idle.sock is None:
        return False
    with selectors.DefaultSelector() as selector:
        selector.register(idle.sock, selectors.EVENT_READ)
        return not selector.select(0)  # it becomes readable when the server closes it
