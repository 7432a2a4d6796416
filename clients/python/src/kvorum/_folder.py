import json
import os
import tempfile
from base64 import b64decode
from dataclasses import dataclass
from typing import Any


class Folder(dict[str, str]):
    """The values of a folder, by their keys without the prefix.

    Attributes:
        binary: The other keys, whose name or value is not UTF-8. Names are decoded with "surrogateescape".
    """

    binary: dict[str, bytes]


def folder_of(fields: dict[str, Any]) -> Folder:
    """Return a new copy of the keys in a response, which the application may change."""
    folder = Folder(fields["keys"])
    folder.binary = {
        b64decode(name).decode(errors="surrogateescape"): b64decode(value or "")
        for name, value in fields.get("keys_base64", {}).items()
    }
    return folder


@dataclass(frozen=True)
class Content:
    """A response to a poll. The cache file has the same format.

    The library adds the field "prefix" to each response. An older cache lacks it, and counts as that of any folder.
    """

    raw: bytes
    version: str
    candidate: bool

    @classmethod
    def parse(cls, response: bytes, prefix: str) -> "Content":
        fields = json.loads(response)
        raw = json.dumps({"prefix": prefix, **fields}, ensure_ascii=False).encode()
        return cls(raw, fields["version"], fields["candidate"])

    @classmethod
    def load(cls, path: str, prefix: str) -> "Content":
        with open(path, "rb") as file:
            raw = file.read()
        fields = json.loads(raw)
        if fields.get("prefix", prefix) != prefix:
            raise ValueError(f"{path} belongs to the folder {fields['prefix']}")
        return cls(raw, fields["version"], fields["candidate"])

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

    def has_keys_of(self, other: "Content") -> bool:
        ours, theirs = self.folder(), other.folder()
        return ours == theirs and ours.binary == theirs.binary

    def folder(self) -> Folder:
        return folder_of(json.loads(self.raw))
