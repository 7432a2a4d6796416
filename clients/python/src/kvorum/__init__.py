"""A client of kvorum: keys, configuration, service discovery, locks and job queues. Start with Client."""

from ._client import Client
from ._errors import ClosedError, Error, LostError, RejectedError, UnavailableError
from ._folder import Folder
from ._lock import Lock
from ._transport import Response

__all__ = ["Client", "ClosedError", "Error", "Folder", "Lock", "LostError", "RejectedError", "Response", "UnavailableError"]
