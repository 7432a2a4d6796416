"""A client of kvorum's HTTP API, to copy into your program. Connect it to a local proxy, which fails over for it."""

import base64
import json
import logging
import os
import ssl
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from http.client import HTTPException, HTTPMessage
from typing import Any
from urllib.error import HTTPError
from urllib.parse import quote, urlencode
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

TTL = 10  # seconds until a registration, lock or claim expires
WAIT = 5  # seconds that a long poll waits, and therefore delays close()
log = logging.getLogger("kvorum")


class Error(Exception):
    """A failed request. The status is 0 if there was no response."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


class Client:
    def __init__(self, url: str, user: str | None) -> None:
        """user is NAME:PASSWORD."""
        self.url = url
        self.login = {"Authorization": "Basic " + base64.b64encode(user.encode()).decode()} if user else {}
        self.http = build_opener(ProxyHandler({}), HTTPSHandler(context=ssl.create_default_context()))
        self.closing = threading.Event()
        self.threads: list[threading.Thread] = []
        self.addresses: dict[str, list[str]] = {}

    def call(
        self, method: str, path: str, body: bytes | None = None, retry_for: float = 30, **query: Any
    ) -> tuple[bytes, HTTPMessage]:
        """Sends a request. All attempts have the same idempotency key, so a put, delete or enqueue takes effect once."""
        headers = {**self.login, "Idempotency-Key": str(uuid.uuid4())}
        request = Request(f"{self.url}/api/v1/{path}?{urlencode(query)}", body, headers, method=method)
        deadline = time.monotonic() + retry_for
        while True:
            try:
                try:
                    with self.http.open(request, timeout=query.get("wait", 0) + 5) as response:
                        return response.read(), response.headers
                except HTTPError as rejection:
                    error = Error(rejection.code, f"{path}: {rejection.read().decode().strip()}")
            except (OSError, HTTPException) as cause:
                error = Error(0, f"{path}: {cause!r}")
            if error.status not in (0, 502, 503, 504) or time.monotonic() >= deadline or self.closing.wait(0.5):
                raise error

    def follow(
        self, prefix: str, machine: str, cache: str, apply: Callable[[dict[str, str]], None], health: Callable[[], None]
    ) -> None:
        """Passes each version of a folder to apply, and returns once one is in use.

        health runs every second while a candidate is in use. An exception from either function ends the rollout.
        """
        process, configured = str(uuid.uuid4()), threading.Event()
        good: dict[str, Any] = {}  # the last content that worked and was not a candidate
        seen: dict[str, Any] = {}  # the content that the next poll reports on
        failure: dict[str, str] = {}  # why that content is not in use

        def poll(**query: Any) -> Any:
            query.update(failure, prefix=prefix, machine=machine, process=process, version=seen.get("version", ""))
            return json.loads(self.call("POST", "folder", retry_for=0, **query)[0])

        def attempt(action: Callable[[], None], verdict: str) -> None:
            failure.clear()
            try:
                action()
                configured.set()
            except Exception as error:
                log.warning("rejected the configuration: %r", error)
                failure.update({verdict: "true", "error": str(error)[:200]})  # the message may be empty
                if good:
                    apply(good["keys"])

        def step() -> None:
            nonlocal good, seen
            if seen.get("candidate") and not failure:
                attempt(health, "broken")
            try:
                content = poll(wait=1 if seen.get("candidate") else WAIT)
            except Error as error:
                if error.status != 409 or not good:
                    raise
                log.warning("keeping the configuration: %s", error)  # the store has lost the folder
                content = good
            if good and not seen:
                seen = good  # the first poll only announces the process; the cached version reveals a lost store
            elif content["version"] != seen.get("version") or (failure and not content["candidate"]):
                seen = content
                attempt(lambda: apply(content["keys"]), "failed")
                if not failure and not content["candidate"]:
                    good = content
                    save(cache, content)

        try:
            with open(cache) as file:
                cached = json.load(file)
            apply(cached["keys"])
            good = cached
            configured.set()
        except Exception as error:
            log.warning("starting without a cached configuration: %r", error)
        self._repeat(step, last=lambda: poll(stopping="true"))
        configured.wait()

    def register(self, service: str, instance: str, addr: str) -> None:
        """Keeps an instance registered until close()."""
        path = f"services/{service}/{instance}"
        self._repeat(lambda: self.call("PUT", path, addr=addr, ttl=TTL), TTL / 3, lambda: self.call("DELETE", path))

    def resolve(self, service: str) -> list[str]:
        """Returns the addresses of the healthy instances, or the last known ones during an outage."""
        try:
            self.addresses[service] = self.call("GET", f"services/{service}", retry_for=0, format="text")[0].decode().split()
        except Error as error:
            if service not in self.addresses:
                raise
            log.warning("keeping the instances: %s", error)
        return self.addresses[service]

    @contextmanager
    def lock(self, name: str) -> Iterator[tuple[str, Callable[[], None]]]:
        """Waits for a lock, and yields its fence and its check; see _hold."""
        path, ticket = "locks/" + quote(name, safe=""), uuid.uuid4()  # the ticket keeps our place in line
        grant = None
        while not grant:
            try:
                grant = json.loads(self.call("POST", path, ticket=ticket, ttl=TTL, wait=WAIT)[0])
            except Error as error:
                if error.status != 409 or self.closing.wait(0.5):
                    raise
        try:
            with self._hold(f"{path}/{grant['id']}") as check:
                yield grant["fence"], check
        finally:
            with suppress(Error):  # the lock then expires
                self.call("DELETE", f"{path}/{grant['id']}")

    def work(self, queue: str, handle: Callable[[bytes, Callable[[], None]], None]) -> None:
        """Passes each job and the check of its claim to handle; see _hold. After an exception, the job is retried."""

        def step() -> None:
            job, headers = self.call("POST", f"queues/{queue}/take", ttl=TTL, wait=WAIT)
            if not headers["Kvorum-Receipt"]:
                return
            claim = f"queues/{queue}/claims/{headers['Kvorum-Receipt']}"
            try:
                with self._hold(claim) as check:
                    handle(job, check)
            except Exception as error:
                log.warning("the job failed: %r", error)
                self.call("POST", claim + "/release", error=repr(error)[:200], interrupted=int(self.closing.is_set()))
            else:
                self.call("DELETE", claim)

        self._repeat(step)

    def close(self) -> None:
        """Interrupts jobs, and withdraws registrations and reports. A rollout treats any other exit as a crash."""
        self.closing.set()
        for thread in self.threads:
            thread.join()

    @contextmanager
    def _hold(self, path: str) -> Iterator[Callable[[], None]]:
        """Renews a lock or claim, and yields a check that raises an exception when the work must stop.

        A holder that is cut off never learns of the expiry, so the check uses the local clock. It fails 3 s before the
        TTL can end, counted from when the last successful renewal was sent. Call it at least every 2 s.
        """
        renewed, gone, done = time.monotonic(), False, threading.Event()
        self.call("PUT", path)

        def renew() -> None:
            nonlocal renewed, gone
            while not gone and not done.wait(TTL / 10):
                sent = time.monotonic()
                try:
                    self.call("PUT", path, retry_for=0)
                    renewed = sent
                except Error as error:
                    gone = error.status == 410

        def check() -> None:
            if gone or self.closing.is_set() or time.monotonic() - renewed > TTL - 3:
                raise RuntimeError(f"no longer holding {path}")

        threading.Thread(target=renew, daemon=True).start()
        try:
            yield check
        finally:
            done.set()

    def _repeat(self, step: Callable[[], object], pause: float = 0, last: Callable[[], object] = lambda: None) -> None:
        """Repeats step in the background until close(). It calls last afterwards, so that no step can undo it."""

        def run() -> None:
            while not self.closing.is_set():
                try:
                    step()
                    self.closing.wait(pause)
                except Exception as error:
                    log.warning("%r", error)
                    self.closing.wait(1)
            with suppress(Error):  # the registration or report then expires
                last()

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        self.threads.append(thread)


def save(path: str, content: object) -> None:
    """Replaces a file atomically. Only its owner can read it, because a configuration may contain secrets."""
    with open(os.open(path + ".new", os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w") as file:
        json.dump(content, file)
        file.flush()
        os.fsync(file.fileno())
    os.replace(path + ".new", path)
