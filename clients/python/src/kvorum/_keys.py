from typing import NamedTuple

from ._errors import ConflictError, RejectedError
from ._transport import Query, Response, Transport


class Entry(NamedTuple):
    """The value of a key, and the revision of its last change."""

    value: bytes
    revision: int


def read(transport: Transport, key: str | bytes) -> Entry | None:
    try:
        value, headers = transport.send("GET", "kv", {"key": key})
    except RejectedError as error:
        if error.status == 404 and error.details:  # without details, the server has no such route
            return None
        raise
    return Entry(value, int(headers["Kvorum-Revision"]))


def write(transport: Transport, method: str, query: Query, value: bytes | None, if_revision: int | None) -> Response:
    """Send a put or delete, with the fence in its query and its condition, if any."""
    if if_revision is None:
        condition = {}
    elif isinstance(if_revision, bool) or not isinstance(if_revision, int):
        raise TypeError(f"if_revision must be an int, not {type(if_revision).__name__}")
    else:
        condition = {"If-Match": f'"{if_revision}"'} if if_revision else {"If-None-Match": "*"}
    is_fenced = query.get("fence") is not None
    try:
        return transport.write(method, "fenced" if is_fenced else "kv", query, value, headers=condition)
    except RejectedError as error:
        if error.status == 412 and not is_fenced:  # a loop that retries conflicts must not continue without its lock
            raise ConflictError(error.status, str(error), error.details) from None
        raise
