import codecs
import os
import selectors
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.client import HTTPConnection, HTTPSConnection
from typing import NamedTuple
from urllib.parse import urlsplit

from . import _green

_IDLE_MAX = 16

# The first connection would import this codec. A child that is forked during that import could never connect.
codecs.lookup("idna")


class _Idle(NamedTuple):
    process: int  # the one that has used the connection
    scope: int  # see _scope
    connection: HTTPConnection


class Connections:
    """The connections to one server. All threads share the idle ones, except under gevent."""

    def __init__(self, url: str, ssl_context: ssl.SSLContext | None) -> None:
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise ValueError("the URL must begin with http:// or https://, as in http://127.0.0.1:23790")
        self._tls = (ssl_context or ssl.create_default_context()) if parts.scheme == "https" else None
        self._host, self._port = parts.hostname, parts.port or (443 if self._tls else 80)
        self._idle: list[_Idle] = []  # the most recently used one is last
        self._closed = False

    @contextmanager
    def borrow(self, timeout: float) -> Iterator[HTTPConnection]:
        """Yield a connection for one request. It is reused unless the block raises an exception."""
        scope = _scope()
        connection = self._reuse(scope, timeout) or self._create(timeout)
        try:
            yield connection
        except BaseException:
            connection.close()
            raise
        self._idle.append(_Idle(os.getpid(), scope, connection))
        self._trim(0 if self._closed else _IDLE_MAX)

    def close(self) -> None:
        """Close the idle connections, and each other one after its request."""
        self._closed = True
        self._trim(0)

    def _trim(self, count: int) -> None:
        """Close the oldest idle connections, whose threads may have ended, until count remain."""
        with suppress(IndexError):
            while len(self._idle) > count:
                _discard(self._idle.pop(0).connection)

    def _create(self, timeout: float) -> HTTPConnection:
        if self._tls:
            return HTTPSConnection(self._host, self._port, timeout=timeout, context=self._tls)
        return HTTPConnection(self._host, self._port, timeout=timeout)

    def _reuse(self, scope: int, timeout: float) -> HTTPConnection | None:
        for idle in self._idle[::-1]:
            is_inherited = idle.process != os.getpid()  # after a fork, the parent still uses its connections
            if idle.scope != scope and not is_inherited:
                continue
            try:
                self._idle.remove(idle)
            except ValueError:  # another thread has taken it
                continue
            if not is_inherited and _is_open(idle.connection):
                idle.connection.sock.settimeout(timeout)
                return idle.connection
            _discard(idle.connection)
        return None


def _discard(idle: HTTPConnection) -> None:
    with suppress(ValueError):  # gevent raises it if the socket's thread has ended; the garbage collector then closes the socket
        idle.close()


def _scope() -> int:
    """Identify the threads that can share a connection. A socket of gevent works only in the native thread that created it."""
    return threading.get_native_id() if _green.is_green() else 0


def _is_open(idle: HTTPConnection) -> bool:
    if idle.sock is None:
        return False
    with selectors.DefaultSelector() as selector:
        selector.register(idle.sock, selectors.EVENT_READ)
        return not selector.select(0)  # it becomes readable when the server closes it
