import asyncio
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

import kvorum
from support import PATIENCE, URL, new_folder, path, read, statuses, unique, until


class FollowWithFutures(unittest.TestCase):
    def setUp(self):
        self.threads = ThreadPoolExecutor()
        self.addCleanup(self.threads.shutdown)
        self.client, self.prefix, self.config = kvorum.Client(URL), new_folder("good"), {}
        self.addCleanup(self.client.close)

    def follow(self, apply):
        self.threads.submit(self.client.follow, self.prefix, "web1", path(unique()), apply).result(PATIENCE)

    def test_returns_if_the_future_needs_the_callers_event_loop(self):
        loop = asyncio.new_event_loop()
        self.addCleanup(loop.close)

        async def reload(keys):
            self.config.update(keys)

        self.follow(lambda keys: asyncio.run_coroutine_threadsafe(reload(keys), loop))
        self.assertNotIn("current", statuses(self.prefix))
        loop.run_until_complete(asyncio.to_thread(until, lambda: statuses(self.prefix) == ["current"]))
        self.assertEqual(self.config, {"value": "good"})

    def test_waits_for_a_future_that_is_running(self):
        def reload(keys):
            time.sleep(2)
            self.config.update(keys)

        self.follow(lambda keys: self.threads.submit(reload, keys))
        self.assertEqual(self.config, {"value": "good"})


class LockObject(unittest.TestCase):
    def setUp(self):
        self.client, self.name = kvorum.Client(URL), unique()
        self.addCleanup(self.client.close)

    def test_each_call_holds_the_lock(self):
        @self.client.lock(self.name)
        def count_holders():
            time.sleep(0.3)
            return len(read("locks/" + self.name)["holders"])

        with ThreadPoolExecutor() as threads:
            self.assertEqual(list(threads.map(lambda _: count_holders(), range(2))), [1, 1])

    def test_each_block_ends_its_own_hold(self):
        lock = self.client.lock(self.name)

        def succeed():
            with lock as (fence, _):
                self.client.put(self.name, "x", fence=fence)

        succeed()
        with ThreadPoolExecutor() as threads, self.assertRaises(kvorum.LostError), lock:
            self.client.delete(read("locks/" + self.name)["holders"][0]["key"])
            self.assertIsNone(threads.submit(succeed).exception())

    def test_another_thread_can_end_a_block(self):
        lock = self.client.lock(self.name)
        with ThreadPoolExecutor() as threads:
            _, check = threads.submit(lock.__enter__).result()
        lock.__exit__(None, None, None)
        self.assertRaisesRegex(kvorum.LostError, "released", check)

    def test_a_function_that_runs_after_its_call_is_refused(self):
        async def coroutine():
            pass

        def generator():
            yield

        for function in coroutine, generator:
            with self.assertRaisesRegex(TypeError, "would be released"):
                self.client.lock(self.name)(function)
