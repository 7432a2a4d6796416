import json
import os
import tempfile
from base64 import b64decode
from dataclasses import dataclass


class Folder(dict[str, str]):
    """The values of a folder, by their keys without the prefix.

    Attributes:
        binary: The other keys, whose name or value is not UTF-8. Names are decoded with "surrogateescape".
    """

    binary: dict[str, bytes]


@dataclass(frozen=True)
class Content:
    """A response to a poll. The cache file has the same format."""

    raw: bytes
    version: str
    candidate: bool

    @classmethod
    def parse(cls, raw: bytes) -> "Content":
        fields = json.loads(raw)
        return cls(raw, fields["version"], fields["candidate"])

    @classmethod
    def load(cls, path: str) -> "Content":
        with open(path, "rb") as file:
            return cls.parse(file.read())

    def save(self, path: str) -> None:
        """Replace a file atomically. Only its owner can read it, because a configuration may contain secrets."""
        directory, name = os.path.split(path)
        # The name is unique, because other processes may share the cache. It is shortened to fit into 255 bytes.
        descriptor, temporary = tempfile.mkstemp(".new", name[:50] + ".", directory)
        try:
            with open(descriptor, "wb") as file:
                file.write(self.raw)
                file.flush()
                os.fsync(file.fileno())
            os.replace(temporary, path)
        except OSError:
            os.unlink(temporary)
            raise

    def folder(self) -> Folder:
        """Return a new copy of the keys, which the application may change."""
        fields = json.loads(self.raw)
        folder = Folder(fields["keys"])
        folder.binary = {
            b64decode(name).decode(errors="surrogateescape"): b64decode(value or "")
            for name, value in fields.get("keys_base64", {}).items()
        }
        return folder
