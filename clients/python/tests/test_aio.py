import asyncio
import contextvars
import inspect
import os
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor

import kvorum
from support import PATIENCE, URL, new_folder, path, read, statuses, store, unique, until


async def eventually(condition):
    return await asyncio.to_thread(until, condition)


async def soon(awaitable):
    return await asyncio.wait_for(awaitable, PATIENCE)


class AsyncClient(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)
        self.client, self.name = kvorum.aio.Client(URL), unique()
        self.addAsyncCleanup(self.client.close)

    def test_has_the_same_methods(self):
        def parameters(kind):
            methods = {name: method for name, method in vars(kind).items() if not name.startswith("_")}
            return {name: [(p.name, p.kind) for p in inspect.signature(m).parameters.values()] for name, m in methods.items()}

        self.assertEqual(parameters(kvorum.aio.Client), parameters(kvorum.Client))

    async def test_requests_do_not_use_the_default_executor(self):
        blocked = threading.Event()
        self.addCleanup(blocked.set)
        loop = asyncio.get_running_loop()
        loop.set_default_executor(ThreadPoolExecutor(1))
        loop.run_in_executor(None, blocked.wait)
        revision = await soon(self.client.put(self.name, "a", if_revision=0))
        self.assertEqual(await self.client.entry(self.name), (b"a", revision))
        with self.assertRaises(kvorum.ConflictError):
            await self.client.put(self.name, "b", if_revision=0)
        self.assertEqual(await self.client.get(self.name, encoding="utf-8"), "a")
        self.assertTrue(await self.client.delete(self.name, if_revision=revision))
        await self.client.register(self.name, "one", "10.0.0.1:80")
        while await self.client.resolve(self.name) != ["10.0.0.1:80"]:
            await asyncio.sleep(0.05)

    async def test_cancels_a_job_once(self):
        number = await self.client.enqueue(self.name, "job", delay=3600)
        self.assertTrue(await self.client.cancel_job(self.name, number))
        self.assertFalse(await self.client.cancel_job(self.name, number))

    async def test_an_instance_does_not_pass_while_its_loop_is_blocked(self):
        def listed():
            return [instance["status"] for instance in read("services/" + self.name, all=True)["instances"]]

        async def is_healthy():
            return True

        self.client.register(self.name, "checked", "10.0.0.1:80", health=is_healthy)
        async with self.client.register(self.name, "plain", "10.0.0.2:80", tags=["v2"]):
            await eventually(lambda: listed() == ["passing", "passing"])
            until(lambda: listed() == ["failing", "silent"])
            await eventually(lambda: listed() == ["passing", "passing"])
            self.assertEqual(await self.client.resolve(self.name, tags=["v2"]), ["10.0.0.2:80"])
        self.assertEqual(len(listed()), 1)

    async def test_a_cancelled_write_gets_no_further_attempt(self):
        attempts = asyncio.Queue()
        server = await asyncio.start_server(lambda *streams: attempts.put_nowait(streams), "127.0.0.1", 0)
        self.addCleanup(server.close)
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        for method, *args in (
            ("put", "k", "v"),
            ("delete", "k"),
            ("enqueue", "q", "j"),
            ("enqueue_all", "q", ["j"]),
            ("cancel_job", "q", 1),
            ("call", "PUT", "kv"),
        ):
            async with kvorum.aio.Client(url) as client:
                write = asyncio.create_task(getattr(client, method)(*args))
                reader, writer = await soon(attempts.get())
                await reader.readline()
                write.cancel()
                await asyncio.wait([write])
                writer.close()  # the attempt fails
                for pool in client._pools.values():
                    await soon(asyncio.to_thread(pool.shutdown))
                self.assertTrue(attempts.empty(), method)

    async def test_follow_starts_with_the_cluster_instead_of_the_cache(self):
        prefix, values = new_folder("old"), []
        async with kvorum.aio.Client(URL) as earlier:
            await earlier.follow(prefix, "m", path(self.name), lambda keys: None)
            await eventually(lambda: os.path.exists(path(self.name)))
        await self.client.put(prefix + "value", "new")
        began = time.monotonic()
        await self.client.follow(prefix, "m", path(self.name), lambda keys: values.append(keys["value"]))
        if time.monotonic() - began < 2:  # a busy machine may look like an outage
            self.assertEqual(values, ["new"])
        await eventually(lambda: values[-1] == "new")

    async def test_a_subscriber_runs_on_the_loop(self):
        prefix, received = new_folder("old"), asyncio.Queue()

        async def apply(keys):
            await asyncio.sleep(0.1)
            received.put_nowait((keys["value"], asyncio.get_running_loop()))

        await soon(self.client.subscribe(prefix, apply))
        self.assertEqual(received.get_nowait(), ("old", asyncio.get_running_loop()))
        await self.client.put(prefix + "value", "new")
        self.assertEqual(await soon(received.get()), ("new", asyncio.get_running_loop()))
        self.assertEqual(await self.client.get_folder(prefix), {"value": "new"})

    async def test_callbacks_run_on_the_loop_and_are_awaited(self):
        prefix, loops, config = new_folder("good"), set(), {}

        async def apply(keys):
            await asyncio.sleep(0.2)
            config.update(keys)

        def health():
            loops.add(asyncio.get_running_loop())
            return asyncio.ensure_future(asyncio.sleep(0.1, config["value"] == "good"))

        await self.client.follow(prefix, "m", path(self.name), apply, health)
        self.assertEqual(config, {"value": "good"})
        await eventually(lambda: statuses(prefix) == ["current"])
        await self.client.put(prefix + "value", "bad")
        await eventually(lambda: statuses(prefix) == ["failed"])
        self.assertEqual(loops, {asyncio.get_running_loop()})

    async def test_callbacks_and_generators_have_the_callers_context(self):
        variable, seen = contextvars.ContextVar("variable", default=None), {}

        def note(name):
            seen[name] = variable.get(), asyncio.get_running_loop()
            variable.set("of " + name)  # no other callback must see this
            return name

        variable.set("of the caller")
        await self.client.follow(new_folder("a"), "m", path(self.name), lambda keys: note("apply"), lambda: note("health"))
        self.client.work(self.name, lambda job, check: note(job.decode()))
        await self.client.enqueue_all(self.name, ["first job", "second job"])
        await self.client.enqueue_all(unique(), map(note, ["generator"]))
        await eventually(lambda: len(seen) == 5)
        self.assertEqual(seen, dict.fromkeys(seen, ("of the caller", asyncio.get_running_loop())))

    async def test_a_job_is_acknowledged_only_after_its_coroutine(self):
        attempts = []

        async def handle(job, check):
            await asyncio.sleep(0.1)
            attempts.append((job, check.id, check.attempt))
            if check.attempt == 1:
                raise SystemExit(1)

        number = await self.client.enqueue(self.name, "job")
        with self.assertLogs("kvorum") as logs:
            self.client.work(self.name, handle)
            await eventually(lambda: len(attempts) == 2 and read("queues/" + self.name)["claimed"] == 0)
        self.assertEqual(attempts, [(b"job", number, 1), (b"job", number, 2)])
        self.assertIn("in handle", "".join(logs.output))

    async def test_a_blocked_loop_stops_no_renewal(self):
        done = asyncio.Event()

        async def handle(job, check):
            async with self.client.lock(self.name, ttl=6) as (fence, check_lock):
                time.sleep(8)
                await self.client.put(self.name, "done", fence=fence)
                check_lock()
            check()
            done.set()

        await self.client.enqueue(self.name, "job", attempts=1)
        self.client.work(self.name, handle, ttl=6)
        await soon(done.wait())

    async def test_a_lost_lock_cancels_its_block(self):
        with self.assertRaises(kvorum.LostError):
            async with self.client.lock(self.name):
                holder = read("locks/" + self.name)["holders"][0]
                store.delete(holder["key"])
                await asyncio.sleep(PATIENCE)
        await asyncio.sleep(0.2)  # the task is not cancelled again
        self.assertEqual(getattr(asyncio.current_task(), "cancelling", lambda: 0)(), 0)

    async def test_a_loss_at_the_end_of_a_block_replaces_no_exception(self):
        for failure, expected in (None, kvorum.LostError), (KeyError, KeyError):
            with self.assertRaises(expected):
                async with self.client.lock(self.name):
                    store.delete(read("locks/" + self.name)["holders"][0]["key"])
                    if failure:
                        raise failure

    async def test_a_lock_object_serves_several_blocks(self):
        lock, checks = self.client.lock(self.name), []

        async def hold():
            async with lock as (fence, check):
                await self.client.put(self.name, "x", fence=fence)
                checks.append(check)

        await soon(asyncio.gather(hold(), hold()))
        await hold()
        for check in checks:
            self.assertRaisesRegex(kvorum.LostError, "released", check)

    async def test_a_cancelled_wait_leaves_the_line(self):
        async def acquire():
            async with self.client.lock(self.name):
                self.fail("it has acquired the lock")

        async with self.client.lock(self.name):
            with self.assertRaises(kvorum.BusyError):
                async with self.client.lock(self.name, wait=0):
                    pass
            waiter = asyncio.create_task(acquire())
            await eventually(lambda: read("locks/" + self.name)["waiting"] == 1)
            waiter.cancel()
            await eventually(lambda: read("locks/" + self.name)["waiting"] == 0)
        async with self.client.lock(self.name, wait=0):
            pass

    async def test_a_minimum_hold_outlasts_a_failure_but_no_cancellation(self):
        began = time.monotonic()
        with self.assertRaises(KeyError):
            async with self.client.lock(self.name, min_hold=1):
                raise KeyError
        self.assertGreaterEqual(time.monotonic() - began, 1)

        async def lead(ran, seconds):
            async with self.client.campaign(self.name, "me", min_hold=3600):
                ran.set()
                await asyncio.sleep(seconds)

        for seconds in 0, 3600:  # the cancellation strikes after the block, and during it
            ran = asyncio.Event()
            leader = asyncio.create_task(lead(ran, seconds))
            await soon(ran.wait())
            self.assertEqual(await self.client.leader(self.name), "me")
            leader.cancel()
            await eventually(lambda: store.leader(self.name) is None)
            self.assertTrue((await soon(asyncio.wait([leader])))[0].pop().cancelled())

    async def test_each_call_of_a_decorated_function_holds_the_lock(self):
        @self.client.lock(self.name)
        async def count_holders():
            await asyncio.sleep(0.3)
            return len(read("locks/" + self.name)["holders"])

        self.assertEqual(await soon(asyncio.gather(count_holders(), count_holders())), [1, 1])

    async def test_a_cancelled_job_is_not_acknowledged(self):
        started, cancelled = asyncio.Queue(), asyncio.Queue()

        async def handle(job, check):
            started.put_nowait(job)
            try:
                await asyncio.sleep(2 * PATIENCE)
            except asyncio.CancelledError:  # a common way to end a task
                cancelled.put_nowait(job)

        await self.client.enqueue(self.name, "lost")
        self.client.work(self.name, handle)
        await soon(started.get())
        await self.client.call("DELETE", "queues/" + self.name)
        self.assertEqual(await soon(cancelled.get()), b"lost")

        await self.client.enqueue(self.name, "closed", attempts=1)
        await soon(started.get())
        await self.client.close()
        self.assertEqual(cancelled.get_nowait(), b"closed")
        self.assertEqual(read("queues/" + self.name)["waiting"], 1)

    async def test_a_timeout_cancels_a_job(self):
        cancelled = asyncio.Event()

        async def handle(job, check):
            try:
                await asyncio.sleep(2 * PATIENCE)
            finally:
                cancelled.set()

        await self.client.enqueue(self.name, "job", attempts=1)
        with self.assertLogs("kvorum"):
            self.client.work(self.name, handle, timeout=0.2)
            await soon(cancelled.wait())
            dead = await eventually(lambda: read(f"queues/{self.name}/dead")["jobs"])
        self.assertIn("timed out after 0.2 s", dead[0]["error"])

    async def test_a_job_finishes_during_close(self):
        started, closing = asyncio.Event(), asyncio.Event()

        async def handle(job, check):
            started.set()
            await closing.wait()
            await asyncio.sleep(0.3)  # several checks
            async with self.client.lock(self.name) as (fence, _):
                await self.client.put(self.name, job, fence=fence)

        await self.client.enqueue(self.name, "done")
        self.client.work(self.name, handle, finish_wait=PATIENCE)
        await soon(started.wait())
        closing.set()
        await self.client.close()
        self.assertEqual(store.get(self.name), b"done")
        await eventually(lambda: read("queues/" + self.name)["claimed"] == 0)
        self.assertEqual(read("queues/" + self.name)["waiting"], 0)

    @unittest.skipUnless(hasattr(asyncio, "TaskGroup"), "it needs Python 3.11")
    async def test_a_permanent_failure_in_a_task_group(self):
        async def send():
            raise kvorum.PermanentError("no such address")

        async def handle(job, check):
            async with asyncio.TaskGroup() as group:
                group.create_task(send())

        await self.client.enqueue(self.name, "job")
        with self.assertLogs("kvorum"):
            self.client.work(self.name, handle)
            dead = await eventually(lambda: read(f"queues/{self.name}/dead")["jobs"])
        self.assertIn("no such address", dead[0]["error"])

    async def test_generators_are_refused(self):
        async def generate(job, check):
            yield

        with self.assertRaises(TypeError):
            self.client.work(self.name, generate)
        with self.assertRaises(TypeError):
            await self.client.follow(new_folder("a"), "m", path(self.name), lambda keys: generate(keys, None))


class WithoutLoop(unittest.TestCase):
    def test_a_closed_loop_costs_no_attempt(self):
        name = unique()

        async def main():
            kvorum.aio.Client(URL).work(name, lambda job, check: None)

        with self.assertLogs("kvorum", "ERROR") as logs:
            asyncio.run(main())
            store.enqueue(name, "job", attempts=1)
            until(lambda: logs.output and read("queues/" + name)["waiting"] == 1)
        self.assertIn("event loop was closed", logs.output[0])
