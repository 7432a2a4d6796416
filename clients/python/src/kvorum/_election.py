import json

from ._checks import check_lock
from ._transport import Transport, path_of


def read_leader(transport: Transport, name: str) -> str | None:
    """Return the value of the holder of a lock. A key that only blocks the lock is not a leader."""
    check_lock(name)
    holders = json.loads(transport.send("GET", path_of("locks", name)).body)["holders"]
    if not holders or holders[0].get("foreign"):
        return None
    value: str = holders[0].get("value", "")
    if "\ufffd" in value:  # the server puts it in the place of other bytes than UTF-8
        raise ValueError(f"the value of the leader is not UTF-8 text; use get for the bytes of the key {holders[0]['key']}")
    return value
