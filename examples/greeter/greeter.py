"""The service of docs/guides/languages.md: python3 greeter.py 127.0.0.1:8001 http://127.0.0.1:23790"""
import base64, json, os, re, signal, sys, threading, time
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote_to_bytes, urlencode
from urllib.request import Request, urlopen

addr, proxy = sys.argv[1:]
instance = "services/greeter/" + re.sub("[^a-z0-9]", "-", addr)
user = os.environ.get("KVORUM_USER")  # NAME:PASSWORD
login = {"Authorization": "Basic " + base64.b64encode(user.encode()).decode()} if user else {}
config, configured = {"revision": 0}, threading.Event()


def call(method, path, body=None, **query):
    request = Request(f"{proxy}/api/v1/{path}?{urlencode(query)}", body, login, method=method)
    with urlopen(request, timeout=query.get("wait", 0) + 5) as response:
        if response.headers.get_content_type() == "application/json":
            return json.load(response)
        return response.headers, response.read()


def forever(step):
    while True:
        try:
            step()
        except (OSError, HTTPException) as error:  # includes every status from 400
            print(step.__name__, error, file=sys.stderr)
            time.sleep(0.5)


def heartbeat():
    call("PUT", instance, addr=addr, ttl=10)
    time.sleep(3)


def follow():
    config.update(call("GET", "folder", prefix="/greeter/config/", since=config["revision"], wait=60))
    configured.set()


def work():  # after an error, the claim expires and the job is delivered again
    configured.wait()
    headers, name = call("POST", "queues/greeter/take", wait=30, ttl=30)
    if receipt := headers["Kvorum-Receipt"]:
        lock = call("POST", "locks/greeter", wait=15, ttl=10)
        try:
            text = config["keys"].get("greeting", "").encode() + b", " + name
            call("PUT", "fenced", text, key="/greeter/last", fence=lock["fence"])
        finally:
            call("DELETE", "locks/greeter/" + lock["id"])
        call("DELETE", "queues/greeter/claims/" + receipt)


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        try:
            instances = call("GET", "services/greeter")["instances"]
            call("POST", "queues/greeter", unquote_to_bytes(self.path[1:]))
        except (OSError, HTTPException) as error:
            return self.send_error(503, explain=str(error))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"queued; instances: %d\n" % len(instances))


host, port = addr.rsplit(":", 1)
server = ThreadingHTTPServer((host, int(port)), Handler)
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
for step in heartbeat, follow, work:
    threading.Thread(target=forever, args=[step], daemon=True).start()
try:
    server.serve_forever()
finally:
    call("DELETE", instance)
