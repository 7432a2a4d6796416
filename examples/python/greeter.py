"""The service of docs/guides/languages.md: python3 greeter.py 127.0.0.1:8001 http://127.0.0.1:23790"""

import os
import re
import signal
import sys
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import kvorum

addr, proxy = sys.argv[1:]
instance = re.sub("[^a-z0-9]", "-", addr)
client = kvorum.Client(proxy, os.environ.get("KVORUM_USER"))
greeting = ""


def apply(keys: dict[str, str]) -> None:
    global greeting
    if not keys.get("greeting"):
        raise ValueError
    greeting = keys["greeting"]


def health() -> None:
    if len(greeting) > 80:  # a real service would check its database or its error rate
        raise RuntimeError("the greeting is too long")


def greet(job: bytes, check_claim: Callable[[], None]) -> None:
    name = job.decode()
    with client.lock("greeter-" + name) as (fence, check_lock):
        for letter in name:  # stands for slow work outside the store
            check_claim()
            check_lock()
            print(f"{fence} {letter}\n", end="", flush=True)
            time.sleep(0.1)
        client.put("/greeter/greetings/" + name, f"{greeting}, {name}", fence=fence)


def respond(method: str, name: str) -> str:
    if method == "POST":
        client.put("/greeter/visitor", name)
        client.enqueue("greeter", name)
        return "queued"
    return " ".join(client.resolve("greeter")) if name == "instances" else greeting


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        try:
            status, text = 200, respond(self.command, self.path[1:])
        except kvorum.Error as error:
            status, text = 503, str(error)
        self.send_response_only(status)
        self.end_headers()
        self.wfile.write(f"{text}\n".encode())

    do_POST = do_GET


for number in signal.SIGINT, signal.SIGTERM:
    signal.signal(number, lambda *_: sys.exit())
with client:
    client.follow("/greeter/config/", instance, instance + ".cache", apply, health)
    host, port = addr.rsplit(":", 1)
    server = ThreadingHTTPServer((host, int(port)), Handler)
    client.register("greeter", instance, addr)
    client.work("greeter", greet)
    server.serve_forever()
