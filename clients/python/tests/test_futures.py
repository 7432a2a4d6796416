import asyncio
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

import kvorum
from support import PATIENCE, URL, new_folder, path, statuses, unique, until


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
