"""Checks of the arguments for background work, whose rejection by the server could only be logged.

They accept everything that the server accepts.
"""

import ipaddress
import re
from collections.abc import Iterable, Mapping

_LABEL = "[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?"
_HOST_LABEL = "[A-Za-z0-9_]([A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?"
_CONTROL = "\x00-\x1f\x7f-\x9f"
_RELEASES = "/kvorum/releases/"


def check_label(what: str, name: object) -> None:
    _require(re.fullmatch(_LABEL, _text(what, name)), what, name, "use 1 to 63 lowercase letters, digits and inner hyphens")


def check_queue(name: object) -> None:
    rule = "use 1 to 128 letters, digits, '_', '-' and '.', and do not begin with '-' or '.'"
    _require(re.fullmatch("[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}", _text("queue", name)), "queue", name, rule)


def check_job_number(number: object) -> None:
    if isinstance(number, bool) or not isinstance(number, int):  # a deduplication ID such as "1042" would name another job
        raise TypeError(f"the number of a job must be the int that enqueue has returned, not {type(number).__name__}")


def check_folder(prefix: object) -> None:
    text = _text("folder", prefix)
    _require(text.endswith("/"), "folder", prefix, "it must end with a slash")
    is_reserved = _RELEASES.startswith(text) or text.startswith(_RELEASES) or "/.release/" in text
    _require(not is_reserved, "folder", prefix, f"it must not overlap {_RELEASES}, or contain /.release/")


def check_machine(name: object) -> None:
    _require(name is not None and re.search(f"[^\\s{_CONTROL}]", str(name)), "machine", name, "it must not be empty")


def check_address(addr: object) -> None:
    parts = re.fullmatch(r"(?:\[([^][]+)\]|([^][:]+)):0*([0-9]{1,5})", _text("address", addr))
    if not parts or not 1 <= int(parts[3]) <= 65535:
        raise _invalid("address", addr, "expected HOST:PORT, such as 10.0.0.1:80")
    host = parts[1] or parts[2]
    try:
        ip = ipaddress.ip_address(host)
    except ValueError:
        labels = host.removesuffix(".").split(".")
        is_name = len(host) <= 253 and all(re.fullmatch(_HOST_LABEL, label) for label in labels) and not labels[-1].isdigit()
        _require(is_name, "address", addr, "the host must be an IP address or a DNS name")
    else:
        is_local = (getattr(ip, "ipv4_mapped", None) or ip).is_unspecified or "%" in host
        _require(not is_local, "address", addr, "other machines cannot connect to it")


def check_ttl(ttl: float) -> int:
    if not isinstance(ttl, int | float):
        raise TypeError(f"the TTL must be a number of seconds, not {type(ttl).__name__}")
    _require(2 <= ttl <= 86400 and ttl == int(ttl), "TTL", ttl, "use whole seconds from 2 to 86400")
    return int(ttl)


def check_lock(name: object) -> None:
    _require(_text("name of a lock", name), "name of a lock", name, "it must not be empty")


def check_proposal(value: object) -> None:
    if not isinstance(value, str):
        raise TypeError(f"the value of a candidate must be a str, not {type(value).__name__}")


def check_min_hold(seconds: float) -> None:
    if not isinstance(seconds, int | float):
        raise TypeError(f"the minimum hold must be a number of seconds, not {type(seconds).__name__}")
    _require(0 <= seconds < float("inf"), "minimum hold", seconds, "use a finite number of seconds that is not negative")


def check_wait(wait: float | None) -> None:
    if not isinstance(wait, int | float | None):
        raise TypeError(f"the wait must be a number of seconds or None, not {type(wait).__name__}")
    _require(wait is None or wait >= 0, "wait", wait, "use a number of seconds that is not negative, or None for no limit")


def check_limits(timeout: float | None, finish_wait: float) -> None:
    for what, seconds in ("timeout", 1 if timeout is None else timeout), ("finish_wait", finish_wait):
        if not isinstance(seconds, int | float):
            raise TypeError(f"the {what} must be a number of seconds, not {type(seconds).__name__}")
    _require(timeout is None or timeout > 0, "timeout", timeout, "use a positive number of seconds, or None for no limit")
    _require(finish_wait >= 0, "finish_wait", finish_wait, "use a number of seconds that is not negative")


def machine_tags(tags: Iterable[str]) -> list[str]:
    listed = _list(tags, 32)
    for tag in listed:
        check_label("tag", tag)
    return listed


def instance_tags(tags: Iterable[str]) -> list[str]:
    listed = _list(tags, 64)
    for tag in listed:
        _require(tag and _is_line(tag), "tag", tag, "use one line of 1 to 1024 bytes")
    return listed


def check_weight(weight: int) -> int:
    if not isinstance(weight, int | float):
        raise TypeError(f"the weight must be a number, not {type(weight).__name__}")
    _require(1 <= weight <= 65535 and weight == int(weight), "weight", weight, "use a whole number from 1 to 65535")
    return int(weight)


def meta_pairs(meta: Mapping[str, str]) -> list[str]:
    """Return the metadata of an instance as KEY=VALUE."""
    if not isinstance(meta, Mapping):
        raise TypeError(f"meta must be a dict, not {type(meta).__name__}")
    if len(meta) > 64:
        raise ValueError(f"meta has {len(meta)} keys, but the limit is 64")
    pairs = [(_text("key of meta", key), _text("value of meta", value)) for key, value in meta.items()]
    for key, value in pairs:
        _require(key and "=" not in key and _is_line(key), "key of meta", key, "use one line of 1 to 1024 bytes, without '='")
        _require(_is_line(value), "value of meta", value, "use one line of at most 1024 bytes")
    return [f"{key}={value}" for key, value in pairs]


def _is_line(text: str) -> bool:
    return not re.search(f"[{_CONTROL}]", text) and len(text.encode()) <= 1024


def _list(tags: Iterable[str], most: int) -> list[str]:
    listed = [_text("tag", tag) for tag in ([tags] if isinstance(tags, str) else tags)]
    if len(listed) > most:
        raise ValueError(f"there are {len(listed)} tags, but the limit is {most}")
    return listed


def _text(what: str, value: object) -> str:
    if isinstance(value, bytes):
        return value.decode(errors="surrogateescape")
    if not isinstance(value, str):
        raise TypeError(f"the {what} must be a str, not {type(value).__name__}")
    return value


def _require(condition: object, what: str, value: object, rule: str) -> None:
    if not condition:
        raise _invalid(what, value, rule)


def _invalid(what: str, value: object, rule: str) -> ValueError:
    return ValueError(f"the {what} {value!r:.80} is not valid: {rule}")
