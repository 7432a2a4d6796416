from ._folder import Content
from ._tasks import log


class Cache:
    """The file from which a program starts during an outage. It repeats a write that has failed."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._unwritten: Content | None = None
        self._logged: str | None = None

    def load(self) -> Content | None:
        try:
            return Content.load(self._path)
        except FileNotFoundError:
            return None

    def set(self, content: Content) -> None:
        self._unwritten = content

    def flush(self) -> None:
        if not self._unwritten:
            return
        try:
            self._unwritten.save(self._path)
            self._unwritten = self._logged = None
        except OSError as error:
            if error.strerror != self._logged:
                log.warning("cannot cache the configuration in %s: %s", self._path, error.strerror)
            self._logged = error.strerror
