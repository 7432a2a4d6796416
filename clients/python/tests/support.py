"""test/clients runs these tests with the installed package, and with the URL of a proxy in KVORUM_URL."""

import json
import os
import tempfile
import time
import uuid

import kvorum

URL = os.environ["KVORUM_URL"]
PATIENCE = 60  # seconds

store = kvorum.Client(URL)
directory = tempfile.TemporaryDirectory()


def unique():
    return "t" + uuid.uuid4().hex[:12]


def path(name):
    return os.path.join(directory.name, name)


def read(route, **query):
    return json.loads(store.call("GET", route, **query).body)


def until(condition):
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition stays false"
        time.sleep(0.05)
    return result


def new_folder(value):
    prefix = f"/{unique()}/"
    store.put(prefix + "value", value)
    return prefix


def statuses(prefix):
    return [machine["status"] for machine in read("machines", prefix=prefix)["machines"]]
