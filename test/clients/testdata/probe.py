"""The probe of ../probes_linux_test.go: probe.py api|serve URL CA_FILE"""

import io
import json
import os
import pickle
import queue
import ssl
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any, TypeVar

import kvorum

mode, url, ca_file = sys.argv[1:]
BYTES = bytes(range(256))
E = TypeVar("E", bound=BaseException)


def connect(user: str = os.environ["KVORUM_USER"]) -> kvorum.Client:
    return kvorum.Client(url, user, ssl_context=ssl.create_default_context(cafile=ca_file))


def raised(kind: type[E], action: Callable[[], object]) -> E:
    try:
        action()
    except kind as error:
        return error
    raise AssertionError(f"no {kind.__name__}")


def check_keys(client: kvorum.Client) -> None:
    key = "/probe/python/a b+c&d=%2F?#/../é"
    assert client.get(key) is None
    revision = client.put(key, BYTES)
    assert client.get(key) == BYTES
    assert client.put(key, "你好", ttl=600) > revision
    assert client.get(key, encoding="utf-8") == "你好"
    client.put(key, "")
    body, headers = client.call("GET", "kv", key=key)
    assert body == b"" and int(headers["Kvorum-Revision"]) > revision
    assert client.delete(key) and not client.delete(key)


def check_errors(client: kvorum.Client) -> None:
    denied = raised(kvorum.RejectedError, lambda: client.put("/other", "x"))
    assert denied.status == 403 and "grant-permission" in str(denied), denied
    assert pickle.loads(pickle.dumps(denied)).details == denied.details
    assert raised(kvorum.RejectedError, lambda: connect("app:wrong").get("/probe/a")).status == 401
    assert raised(kvorum.UnavailableError, lambda: kvorum.Client("http://127.0.0.1:1").resolve("python")).status == 0
    raised(ValueError, lambda: kvorum.Client("127.0.0.1:1"))
    assert raised(kvorum.RejectedError, lambda: client.enqueue("python", bytes(32 << 20))).status == 413
    invalid: list[Any] = [None, io.BytesIO(b"only the first attempt could read this")]
    for value in invalid:
        raised(TypeError, partial(client.put, "/probe/python/invalid", value))
        raised(TypeError, partial(client.enqueue, "python", value))
    for jobs in ("one job", {"to": "a mapping"}):
        raised(TypeError, partial(client.enqueue_all, "python", jobs))


def check_locks(client: kvorum.Client) -> None:
    name, holder, waiter = "probe-python a/b", connect(), connect()

    def waiting() -> int:
        return int(json.loads(client.call("GET", "locks/probe-python%20a%2Fb").body)["waiting"])

    with holder.lock(name) as (fence, check):
        client.put("/probe/python/fenced", "x", fence=fence)
        wait = ThreadPoolExecutor().submit(waiter.lock(name).__enter__)
        while not waiting():
            time.sleep(0.05)
        waiter.close()
        raised(kvorum.ClosedError, wait.result)
        assert not waiting()
        check()
        holder.close()
        raised(kvorum.LostError, check)
    assert raised(kvorum.RejectedError, lambda: client.put("/probe/python/fenced", "y", fence=fence)).status == 412
    raised(kvorum.ClosedError, lambda: holder.register("python", "closed", "127.0.0.1:1"))


def check_callbacks(client: kvorum.Client) -> None:
    prefix = "/probe/python/api/"
    client.put(prefix + "text", "é")
    client.put(prefix + "bytes", BYTES)
    assert client.enqueue("python", BYTES, id="once") == client.enqueue("python", "again", id="once")
    folders: list[kvorum.Folder] = []
    jobs: queue.Queue[bytes] = queue.Queue()
    with suppress(ZeroDivisionError), connect() as crashing:
        crashing.follow(prefix, "api", "api.cache", folders.append)
        assert folders[0] == {"text": "é"} and folders[0].binary == {"bytes": BYTES}
        crashing.work("python", lambda job, _: jobs.put(job))
        assert jobs.get() == BYTES
        raise ZeroDivisionError
    assert os.stat("api.cache").st_mode & 0o077 == 0
    assert json.loads(client.call("GET", "machines", prefix=prefix).body)["machines"], "a crash has withdrawn the report"


def serve(client: kvorum.Client) -> None:
    def stop_if(file: str) -> None:
        if os.path.exists(file):
            print("closing for " + file, flush=True)
            client.close()
            raise RuntimeError("the program is stopping")

    def apply(keys: dict[str, str]) -> None:
        print("applying " + keys["value"], flush=True)
        stop_if("stop-apply")
        if keys["value"] == "exit":
            sys.exit(1)
        if os.path.exists("reject"):
            raise RuntimeError("apply has failed")

    def health() -> None:
        stop_if("stop-health")
        if os.path.exists("sick"):
            raise ValueError

    def handle(job: bytes, check: Callable[[], None]) -> None:
        if job == b"exit":
            sys.exit(1)
        if job == b"throw":
            raise KeyboardInterrupt("\udc80")
        if job == b"busy":
            pool, seconds = ThreadPoolExecutor(), 0
            blocked = [pool.submit(lambda: open("busy").close()) for _ in range(40)]
            while not all(task.done() for task in blocked):
                check()
                print(f"busy for {seconds} s", client.resolve("python"), flush=True)
                time.sleep(1)
                seconds += 1
        print("done " + job.decode(), flush=True)

    client.follow("/probe/python/config/", "probe", "cache", apply, health)
    client.register("python", "probe", "127.0.0.1:1")
    client.work("python", handle)
    time.sleep(3600)


with connect() as shared:
    for function in [serve] if mode == "serve" else [check_keys, check_errors, check_locks, check_callbacks]:
        function(shared)
