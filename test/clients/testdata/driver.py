"""The driver of ../drivers_linux_test.go: driver.py URL USER"""

import asyncio
import json
import logging
import os
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.parse import unquote

import kvorum

logging.basicConfig(format="%(levelname)s %(message)s")
client = kvorum.Client(sys.argv[1], sys.argv[2] or None)
checks: dict[str, Callable[[], None]] = {}
finished: dict[str, threading.Event] = {}
instances: dict[tuple[str, str], kvorum.Registration] = {}
healths: dict[str, str] = {}
KINDS = {
    kvorum.BusyError: "busy",
    kvorum.ConflictError: "conflict",
    kvorum.RejectedError: "rejected",
    kvorum.ClosedError: "closed",
    kvorum.LostError: "lost",
    ValueError: "invalid",
    TypeError: "invalid",
}


def say(line: str) -> None:
    os.write(1, f"{line}\n".encode())


def styled(style: str, body: Callable[..., object]) -> Any:
    def late(*args: object) -> object:
        time.sleep(0.2)
        return body(*args)

    async def coroutine(*args: object) -> object:
        await asyncio.sleep(0.2)
        return body(*args)

    def generator(*args: object) -> Iterator[object]:
        yield body(*args)

    async def async_generator(*args: object) -> AsyncIterator[object]:
        yield body(*args)

    return {
        "plain": body,
        "async": coroutine,
        "unawaited": lambda *args: coroutine(*args),
        "future": lambda *args: ThreadPoolExecutor().submit(late, *args),
        "generator": generator,
        "async-generator": async_generator,
        "returns-generator": lambda *args: generator(*args),
        "null": None,
    }[style]


def is_meant(value: str, word: str) -> bool:
    return value in (word, f"{word}-{os.getpid()}") or os.path.exists(f"{word}-{value}")


def follow(folder: str, machine: str, apply_style: str, health_style: str, *tags: str) -> None:
    in_use = ""

    def apply(keys: dict[str, str]) -> None:
        nonlocal in_use
        if is_meant(keys["value"], "rejected"):
            raise RuntimeError("the value is rejected")
        in_use = keys["value"]
        say(f"applied {folder} {in_use}")

    health = styled(health_style, lambda: 0 if in_use == "zero" else not is_meant(in_use, "sick"))
    client.follow(folder, machine, folder.replace("/", "_")[:251], styled(apply_style, apply), health, tags=tags)


def read_folder(folder: str) -> str:
    keys = client.get_folder(folder)
    values = {**keys, **{name: "0x" + value.hex() for name, value in keys.binary.items()}}
    return " ".join(sorted(f"{name}={value}" for name, value in values.items()))


def subscribe(folder: str, style: str) -> None:
    has_failed = False

    def apply(keys: dict[str, str]) -> None:
        nonlocal has_failed
        value = keys.get("value", "none")
        if value == "rejected" or (value == "once" and not has_failed):
            has_failed = True
            raise RuntimeError("the value is rejected")
        say(f"received {folder} {value}")

    client.subscribe(folder, styled(style, apply))


def instance(service: str, name: str, addr: str, weight: str, style: str, *meta: str) -> None:
    def is_healthy() -> bool:
        while healths[service] == "hang":
            time.sleep(0.05)
        if healths[service] == "throw":
            raise RuntimeError("the disk\nis full")
        return healths[service] != "false"

    health = None if style == "none" else styled(style, is_healthy)
    pairs = dict(zip(meta[::2], meta[1::2], strict=True))
    instances[service, name] = client.register(service, name, addr, weight=int(weight), meta=pairs, health=health)


def work(queue: str, ttl: str, style: str, timeout: str = "", finish_wait: str = "0") -> None:
    def handle(job: bytes, check: Any) -> None:
        checks[queue], finished[queue] = check, threading.Event()
        say(f"ran {queue} {job.decode()} {check.id} {check.attempt}")
        if job == b"hold":
            threading.Event().wait()
        if job == b"fail":
            raise RuntimeError("the job fails")
        if job == b"permanent":
            cause = kvorum.PermanentError("no such address")
            cause.__context__ = OSError("status 550")
            raise RuntimeError("cannot send") from cause
        if job == b"later":
            raise kvorum.RetryError("the mailbox is full", delay=3600)
        if job == b"wait":
            try:
                while not finished[queue].wait(0.1):
                    check()
            except kvorum.LostError as error:
                raise kvorum.PermanentError("stopped") from error
            lock(queue, "60", "", "plain")

    limit = float(timeout) if timeout else None
    client.work(queue, styled(style, handle), ttl=number(ttl), timeout=limit, finish_wait=float(finish_wait))


def lock(name: str, ttl: str, wait: str, style: str) -> None:
    with client.lock(name, ttl=number(ttl), wait=float(wait) if wait else None) as (fence, checks[name]):
        client.put("/" + name, "fenced", fence=fence)
        if style == "hold":
            await_finish(name)


def campaign(name: str, ttl: str, wait: str, value: str) -> None:
    with client.campaign(name, value, ttl=number(ttl), wait=float(wait) if wait else None) as (_, checks[name]):
        await_finish(name)


def await_finish(name: str) -> None:
    finished[name] = threading.Event()
    say("holding " + name)
    finished[name].wait()


def once(name: str, min_hold: str, job: str) -> None:
    with client.lock(name, wait=0, min_hold=float(min_hold)):
        say("ran " + name)
        if job == "fail":
            raise RuntimeError("the job fails")


def number(text: str) -> Any:
    return int(text) if text.isdigit() else float(text)


def entry(key: str) -> str:
    found = client.entry(key)
    return f"{found.value.decode()} {found.revision}" if found else "none"


def enqueue(queue: str, *names: str) -> int:
    options: dict[str, Any] = dict.fromkeys(names, 1)
    return client.enqueue(queue, "job", **options)


def many(queue: str, count: str, attempts: str) -> str:
    jobs = [kvorum.Job(str(i), id='a"b' if i <= 2 else None) for i in range(1, int(count))]
    results = client.enqueue_all(queue, [*jobs, kvorum.Job(count, attempts=int(attempts))])
    return f"{results[1].status} {results[-1].status}"


COMMANDS: dict[str, Callable[..., object]] = {
    "follow": follow,
    "folder": read_folder,
    "subscribe": subscribe,
    "register": lambda service, instance, addr, *tags: client.register(service, instance, addr, tags=tags),
    "register-string": lambda service, instance, addr, tag: client.register(service, instance, addr, tags=tag),
    "instance": instance,
    "health": healths.__setitem__,
    "withdraw": lambda service, name: instances[service, name].close(),
    "resolve": lambda service, *tags: " ".join(client.resolve(service, tags=tags)),
    "work": work,
    "job": lambda queue, delay, attempts, id: client.enqueue(queue, "job", delay=int(delay), attempts=int(attempts), id=id),
    "cancel-job": lambda queue, number: json.dumps(client.cancel_job(queue, json.loads(number))),
    "lock": lock,
    "campaign": campaign,
    "leader": lambda name: client.leader(name) or "none",
    "once": once,
    "finish": lambda name: finished[name].set(),
    "check": lambda name: checks[name](),
    "many": many,
    "entry": entry,
    "put": lambda key, value, revision, fence=None: client.put(key, value, if_revision=int(revision), fence=fence),
    "get": lambda key: client.get(key, encoding="utf-8"),
    "call": lambda method, path, key: client.call(method, path, key=key),
    "enqueue": enqueue,
    "delete": lambda key, revision: client.delete(key, if_revision=int(revision)),
    "close": client.close,
}


def run(serial: str, verb: str, *args: str) -> None:
    try:
        say(f"#{serial} ok {COMMANDS[verb](*args)}")
    except Exception as error:
        kind = next((name for base, name in KINDS.items() if isinstance(error, base)), "other")
        say(f"#{serial} {kind} {str(error)!a}")


for command in sys.stdin:
    match [unquote(word) for word in command.rstrip("\n").split(" ")]:
        case [_, "end", "return"]:
            break
        case [_, "end", "throw"]:
            raise RuntimeError("the program fails")
        case [_, "end", status]:
            sys.exit(int(status))
        case words:
            threading.Thread(target=run, args=words, daemon=True).start()
