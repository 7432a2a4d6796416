import os
import threading
import time

from ._errors import Error, LostError
from ._timing import TIMEOUT
from ._transport import Transport

_RESERVE = 3  # seconds before the expiry in which the work must stop; less for a TTL below 10 s


class Hold:
    """Renews a lock or claim within a with statement, and decides when the work must stop.

    A holder that is cut off never learns of the expiry, so it has to stop by its own clock. The server counts the TTL from
    when it receives a renewal. The holder counts from when it sent the last successful one, which is earlier.
    """

    def __init__(self, transport: Transport, closing: threading.Event, path: str, ttl: int, granted: float) -> None:
        """granted is the earliest time.monotonic() at which the TTL may have begun."""
        self._transport = transport
        self._closing = closing
        self._path = path
        self._ttl = ttl
        self._pid = os.getpid()
        self._renewed = granted
        self._loss: str | None = None  # it is final
        self._done = threading.Event()

    def __enter__(self) -> "Hold":
        if (
            now := time.monotonic()
        ) - self._renewed > self._ttl / 4:  # the request for it was repeated, or has moved between members
            self._transport.send("PUT", self._path)
            self._renewed = now
        self.check()
        threading.Thread(target=self._renew, name="kvorum: renewals", daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        if os.getpid() == self._pid:
            self._done.set()

    def check(self) -> None:
        """Raise LostError if the work must stop."""
        if os.getpid() != self._pid:
            raise self._error("it belongs to the process that has forked this one")
        if self._done.is_set():
            raise self._error(self._loss or "it was released")
        self.check_held()
        if self._closing.is_set():
            raise self._error("the client is closing")

    def check_held(self) -> None:
        """Raise LostError if another holder may have begun. A closing client still renews its holds, so that is no loss."""
        if time.monotonic() - self._renewed > self._ttl - min(_RESERVE, 0.3 * self._ttl):
            self._loss = self._loss or "it was not renewed in time"
        if self._loss:
            raise self._error(self._loss)

    def _error(self, cause: str) -> LostError:
        return LostError(f"no longer holding {self._path}: {cause}")

    def _renew(self) -> None:
        sent, period = self._renewed, self._ttl / 10
        while not self._done.wait(sent + period - time.monotonic()):
            sent = time.monotonic()
            try:
                # The timeout leaves time for another attempt.
                self._transport.send("PUT", self._path, retry_for=0, timeout=min(self._ttl / 3, TIMEOUT))
                self._renewed = sent
            except Error as error:
                if error.status == 410 and not self._done.is_set():  # otherwise the release may have overtaken it
                    self._loss = "it has expired or was deleted"
                    return
