import os
import subprocess
import sys
import textwrap
import unittest
from pathlib import Path

from support import PATIENCE, URL, directory, new_folder, read, statuses, store, unique, until

PRELUDE = """
import multiprocessing, os, sys, time, kvorum
url, name, prefix = sys.argv[1:]
client, config = kvorum.Client(url), {}

def say(*words):
    os.write(1, (" ".join(map(str, words)) + "\\n").encode())

def until(condition):
    while not condition():
        time.sleep(0.05)
"""
GREEN = "from gevent import monkey; monkey.patch_all()" + PRELUDE
WEB = Path(__file__).resolve().parents[3] / "bin/web"

needs_gevent = unittest.skipUnless(any(WEB.glob("lib/*/site-packages/gevent")), "needs gevent, which .ci/run full installs")


class Fork(unittest.TestCase):
    def run_program(self, source, green=False):
        self.name, self.prefix = unique(), new_folder("old")
        python, prelude = (WEB / "bin/python3", GREEN) if green else (sys.executable, PRELUDE)
        command = [python, "-W", "ignore", "-c", prelude + textwrap.dedent(source), URL, self.name, self.prefix]
        self.program = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, cwd=directory.name, start_new_session=True
        )
        self.addCleanup(self.kill, self.program)

    def kill(self, program):
        try:
            os.killpg(program.pid, 9)
        except ProcessLookupError:
            pass
        program.communicate()

    def expect(self, line):
        self.assertEqual(self.program.stdout.readline().strip(), line)

    def proceed(self):
        print(file=self.program.stdin, flush=True)

    def instances(self):
        return len(read("services/" + self.name)["instances"])

    def test_a_child_follows_and_outlives_its_parent(self):
        self.run_program("""
            client.follow(prefix, "m", name, config.update)
            client.register(name, "one", "10.0.0.1:80")
            until(lambda: client.resolve(name))
            if os.fork():
                until(lambda: client.get(name))
                sys.exit()  # an explicit close would end the child's registration
            say("forked")
            until(lambda: config["value"] == "new" and len(client.resolve(name)) == 2)
            say("current")
            input()
        """)
        self.expect("forked")
        store.put(self.prefix + "value", "new")
        store.call("PUT", f"services/{self.name}/two", addr="10.0.0.2:80", ttl=600)
        self.expect("current")
        until(lambda: statuses(self.prefix) == ["current"])
        store.put(self.name, "stop")
        self.assertEqual(self.program.wait(PATIENCE), 0)
        self.assertEqual((self.instances(), statuses(self.prefix)), (2, ["current"]))
        self.proceed()
        self.expect("")
        self.assertEqual((self.instances(), statuses(self.prefix)), (1, []))

    def test_a_child_keeps_a_subscription(self):
        self.run_program("""
            client.subscribe(prefix, config.update)
            if os.fork():
                os.wait()
            else:
                say("forked")
                until(lambda: config["value"] == "new")
                say("current")
        """)
        self.expect("forked")
        store.put(self.prefix + "value", "new")
        self.assertEqual(self.program.wait(PATIENCE), 0)
        self.expect("current")

    def test_an_explicit_close_ends_the_registrations_of_children(self):
        for closing in ["client", "instance"]:
            with self.subTest(closing):
                self.run_program(f"""
                    import signal, threading
                    instance = client.register(name, "one", "10.0.0.1:80")
                    if os.fork():
                        signal.alarm({PATIENCE})
                        input()
                        {closing}.close()
                        say("closed")
                        os.wait()
                    else:
                        signal.alarm({PATIENCE})
                        until(lambda: instance._sender == os.getpid() and instance._sent > 0)
                        say("renewed")
                        until(lambda: threading.active_count() == 1)
                        os._exit(1)
                """)
                self.expect("renewed")
                self.proceed()
                self.expect("closed")
                self.assertEqual(self.program.wait(PATIENCE), 0)
                self.assertEqual(self.instances(), 0)

    def test_a_change_is_not_confirmed_before_a_new_child_has_it(self):
        self.run_program("""
            parent = os.getpid()
            def apply(keys):
                if os.getpid() != parent:
                    time.sleep(2)
                    client.put(name, keys["value"])
            client.follow(prefix, "m", name, apply)
            input()
            if os.fork():
                client.put(prefix + "value", "new")
                say("changed")
            time.sleep(600)
        """)
        until(lambda: statuses(self.prefix) == ["current"])
        self.proceed()
        self.expect("changed")
        until(lambda: statuses(self.prefix) == ["current"])
        self.assertEqual(store.get(self.name), b"new")

    def test_a_change_is_not_confirmed_before_a_child_that_was_forked_during_it_has_it(self):
        self.run_program("""
            import threading
            parent, applying, forked = os.getpid(), threading.Event(), threading.Event()
            def apply(keys):
                if os.getpid() != parent:
                    time.sleep(4)
                    client.put(name, keys["value"])
                elif keys["value"] == "new":
                    applying.set()
                    forked.wait()
            client.follow(prefix, "m", name, apply)
            applying.wait()
            if os.fork():
                forked.set()
                say("forked")
            time.sleep(600)
        """)
        until(lambda: statuses(self.prefix) == ["current"])
        store.put(self.prefix + "value", "new")
        self.expect("forked")
        until(lambda: statuses(self.prefix) == ["current"])
        self.assertEqual(store.get(self.name), b"new")

    def test_a_lock_stays_with_the_parent(self):
        self.run_program("""
            with client.lock(name) as (fence, check):
                if not os.fork():
                    try:
                        check()
                    except kvorum.LostError:
                        say("lost")
                    sys.exit()
                os.wait()
                client.put(name, "x", fence=fence)
                say("held")
        """)
        self.expect("lost")
        self.expect("held")

    def test_a_worker_stays_with_the_parent(self):
        self.run_program("""
            parent = os.getpid()
            def handle(job, check):
                if job == b"fork":
                    if not os.fork():
                        return
                    os.wait()
                    check()
                say(job.decode(), os.getpid() == parent, check.attempt)
            client.work(name, handle)
            os.fork()
            time.sleep(600)
        """)
        for job in ["fork", "a", "b", "c", "d"]:
            store.enqueue(self.name, job)
            self.expect(job + " True 1")

    def test_a_pool_follows_and_leaves_no_report(self):
        self.run_program("""
            def await_change():
                until(lambda: config["value"] == "new")
                return config["value"]
            with client:
                client.follow(prefix, "m", name, config.update)
                client.register(name, "one", "10.0.0.1:80")
                with multiprocessing.get_context("fork").Pool(1) as pool:
                    say("forked")
                    say(pool.apply(await_change))
        """)
        self.expect("forked")
        store.put(self.prefix + "value", "new")
        self.expect("new")
        self.assertEqual(self.program.wait(PATIENCE), 0)
        self.assertEqual((self.instances(), statuses(self.prefix)), (0, []))

    def test_a_pool_leaves_the_health_check_to_its_parent(self):
        self.run_program("""
            parent = os.getpid()
            def await_change():
                until(lambda: config["value"] == "new")
            client.follow(prefix, "m", name, config.update, lambda: os.getpid() == parent)
            with multiprocessing.get_context("fork").Pool(1) as pool:
                say("forked")
                pool.apply(await_change)
                say("changed")
                time.sleep(600)
        """)
        self.expect("forked")
        store.put(self.prefix + "value", "new")
        self.expect("changed")
        self.assertEqual(until(lambda: set(statuses(self.prefix)) & {"current", "failed"}), {"current"})

    def test_the_orphan_of_a_pool_stops_following(self):
        self.run_program("""
            import threading
            def await_end():
                until(lambda: threading.active_count() == 1)
                say("stopped")
            client.follow(prefix, "m", name, config.update)
            multiprocessing.get_context("fork").Process(target=await_end).start()
            os._exit(1)
        """)
        self.expect("stopped")

    def test_a_child_of_apply_does_not_apply(self):
        self.run_program("""
            import threading
            def apply(keys):
                child = multiprocessing.get_context("fork").Process(target=lambda: say(threading.active_count()))
                child.start()
                child.join()
            client.follow(prefix, "m", name, apply)
        """)
        self.expect("1")

    def test_a_job_waits_for_the_result_of_a_pool(self):
        self.run_program("""
            with multiprocessing.get_context("fork").Pool(1) as pool:
                client.work(name, lambda job, check: pool.apply_async(int, [job]))
                time.sleep(600)
        """)
        store.enqueue(self.name, "not a number", attempts=1)
        until(lambda: read("queues/" + self.name)["dead"])

    def test_a_childs_own_follow_replaces_the_inherited_one(self):
        self.run_program("""
            calls = []
            client.follow(prefix, "parent", name, lambda keys: calls.append("inherited"))
            if not os.fork():
                calls.clear()
                kvorum.Client(url).follow(prefix, "child", name + "-child", config.update)
                say("following")
                until(lambda: config["value"] == "new")
                time.sleep(2)
                say(len(calls))
            time.sleep(600)
        """)
        self.expect("following")
        store.put(self.prefix + "value", "new")
        self.expect("0")

    def test_the_exit_status_of_a_child_tells_a_crash_from_its_end(self):
        for ending, status in [("os._exit(0)", "current"), ("sys.exit(1)", "failed")]:
            with self.subTest(ending):
                self.run_program(f"""
                    def apply(keys):
                        config.update(keys)
                        time.sleep(2 if keys["value"] == "new" else 0)  # the child ends before it has confirmed that
                    client.follow(prefix, "m", name, apply)
                    if not os.fork():
                        say("forked")
                        until(lambda: config["value"] == "new")
                        {ending}
                    os.wait()
                    say("ended")
                    time.sleep(600)
                """)
                self.expect("forked")
                store.put(self.prefix + "value", "new")
                self.expect("ended")
                until(lambda: statuses(self.prefix) in (["current"], ["failed"]))
                self.assertEqual(statuses(self.prefix), [status])

    def test_an_uncaught_exception_is_a_crash_despite_atexit(self):
        self.run_program("""
            import atexit
            atexit.register(client.close)
            client.follow(prefix, "m", name, config.update)
            sys.excepthook = lambda *_: None
            raise RuntimeError
        """)
        self.assertEqual(self.program.wait(PATIENCE), 1)
        self.assertEqual(len(statuses(self.prefix)), 1)

    @needs_gevent
    def test_no_green_thread_runs_in_the_child_of_subprocess(self):
        source = """
            import gevent, subprocess
            client.follow(prefix, "m", name, config.update)
            parent, output = os.getpid(), os.dup(1)
            def serve():
                while os.getpid() == parent:
                    time.sleep(0)
                os.write(output, b"in the child\\n")
            gevent.spawn(serve)
            subprocess.run(["true"])
            say("done")
        """
        self.run_program(source, green=True)
        self.expect("done")

    @needs_gevent
    def test_a_child_with_green_threads_lives_and_follows(self):
        source = """
            client.follow(prefix, "m", name, config.update)
            client.register(name, "one", "10.0.0.1:80")
            client.work(name, lambda job, check: say("job", os.getpid() == parent))
            parent = os.getpid()
            time.sleep(1)
            if child := os.fork():
                say("status", os.waitpid(child, 0)[1])
            else:
                time.sleep(4)
                client.put(prefix + "value", "new")
                until(lambda: config["value"] == "new")
                client.enqueue(name, "job")
                time.sleep(2)
                os._exit(1)
        """
        self.run_program(source, green=True)
        self.expect("job True")
        self.expect("status 256")

    @needs_gevent
    def test_green_and_native_threads_can_share_a_client(self):
        # gunicorn's gevent worker has both kinds: it is patched after the fork has resumed the inherited tasks.
        source = """
            import gevent
            client.put(name, bytes(1_000_000))  # so large that a read waits for its socket
            def count():
                return sum(client.get(name) is not None for _ in range(20))
            say(count(), gevent.get_hub().threadpool.apply(count), count())
        """
        self.run_program(source, green=True)
        self.expect("20 20 20")

    @needs_gevent
    def test_the_connections_of_native_threads_that_have_ended_are_closed(self):
        source = """
            import gc, gevent.threadpool, pathlib
            def sockets():
                gc.collect()
                return sum(entry.is_socket() for entry in pathlib.Path("/proc/self/fd").iterdir())
            others = sockets()
            for _ in range(40):
                pool = gevent.threadpool.ThreadPool(1)
                pool.apply(client.get, [name])
                pool.kill()
            say(sockets() - others <= 16)
            client.close()
            say(sockets() - others)
        """
        self.run_program(source, green=True)
        self.expect("True")
        self.expect("0")
