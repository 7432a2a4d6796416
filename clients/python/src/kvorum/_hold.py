import threading
import time

from ._errors import Error, LostError
from ._timing import TTL
from ._transport import Transport

_PERIOD = TTL / 10  # between renewals
_RESERVE = 3  # seconds before the expiry in which the work must stop


class Hold:
    """Renews a lock or claim within a with statement, and decides when the work must stop.

    A holder that is cut off never learns of the expiry, so it has to stop by its own clock. The server counts the TTL from
    when it receives a renewal. The holder counts from when it sent the last successful one, which is earlier.
    """

    def __init__(self, transport: Transport, closing: threading.Event, path: str, granted: float) -> None:
        """granted is the earliest time.monotonic() at which the TTL may have begun."""
        self._transport = transport
        self._closing = closing
        self._path = path
        self._renewed = granted
        self._loss: str | None = None  # it is final
        self._done = threading.Event()

    def __enter__(self) -> "Hold":
        if (now := time.monotonic()) - self._renewed > TTL / 4:  # the request for it was repeated, or has moved between members
            self._transport.send("PUT", self._path)
            self._renewed = now
        self.check()
        threading.Thread(target=self._renew, name="kvorum: renewals", daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._done.set()

    def check(self) -> None:
        """Raise LostError if the work must stop."""
        if self._closing.is_set():
            self._loss = self._loss or "the client is closing"
        if time.monotonic() - self._renewed > TTL - _RESERVE:
            self._loss = self._loss or "it was not renewed in time"
        if self._loss:
            raise LostError(f"no longer holding {self._path}: {self._loss}")

    def _renew(self) -> None:
        sent = self._renewed
        while not self._done.wait(sent + _PERIOD - time.monotonic()):
            sent = time.monotonic()
            try:
                self._transport.send("PUT", self._path, retry_for=0, timeout=TTL / 3)  # leaves time for another attempt
                self._renewed = sent
            except Error as error:
                if error.status == 410:
                    self._loss = "it has expired or was deleted"
                    return
