from ._errors import describe
from ._folder import Content
from ._tasks import log


class Cache:
    """The file from which a program starts during an outage. It repeats a write that has failed."""

    def __init__(self, path: str, prefix: str) -> None:
        self._path = path
        self._prefix = prefix
        self._unwritten: Content | None = None
        self._logged: str | None = None

    def load(self) -> Content | None:
        try:
            content = Content.load(self._path, self._prefix)
            content.folder()  # fails if the keys are damaged
            return content
        except FileNotFoundError:
            return None
        except Exception as error:
            log.warning("starting without a cached configuration: %s", describe(error))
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
