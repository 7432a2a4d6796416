"""A client of kvorum: keys, configuration, service discovery, locks and job queues. Start with Client, or with aio.Client."""

from importlib import import_module
from types import ModuleType
from typing import TYPE_CHECKING

from ._batch import Enqueued, EnqueueError, Job
from ._client import Client
from ._errors import BusyError, ClosedError, ConflictError, Error, LostError, RejectedError, UnavailableError
from ._failures import PermanentError, RetryError
from ._folder import Folder
from ._keys import Entry
from ._lock import Lock
from ._registration import Registration
from ._transport import Response
from ._worker import Claim

__all__ = [
    "BusyError",
    "Claim",
    "Client",
    "ClosedError",
    "ConflictError",
    "EnqueueError",
    "Enqueued",
    "Entry",
    "Error",
    "Folder",
    "Job",
    "Lock",
    "LostError",
    "PermanentError",
    "Registration",
    "RejectedError",
    "Response",
    "RetryError",
    "UnavailableError",
]

if TYPE_CHECKING:
    from . import aio as aio
else:

    def __getattr__(name: str) -> ModuleType:
        """Import kvorum.aio at its first use, so that other programs do not load asyncio."""
        if name == "aio":
            return import_module("kvorum.aio")
        raise AttributeError(f"module 'kvorum' has no attribute {name!r}")
