"""How processes end without close. The cases of a test run at the same time, because each mostly waits."""

import os
import subprocess
import sys
import textwrap
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

from support import PATIENCE, new_folder, path, statuses, unique, until

PRELUDE = """
import asyncio, concurrent.futures, multiprocessing, os, sys, time, kvorum, kvorum.aio
url, prefix = os.environ["KVORUM_URL"], os.environ["FOLDER"]

def follow(apply=lambda keys: None):
    kvorum.Client(url).follow(prefix, "m", "cache", apply)

def until(condition):
    while not condition():
        time.sleep(0.05)
"""

# Each process that imports it follows the folder. A child takes a change, and then waits for its end without confirming that.
SETTINGS = """
def apply(keys):
    if keys["value"] == "new" and multiprocessing.parent_process():
        open("applying", "w").close()
        until(lambda: os.path.exists("ending"))
        time.sleep(1)

follow(apply)
"""

CHILDREN = {
    "Pool": """
        with context.Pool(1) as pool:
            pool.apply(load)
            await_change()
    """,
    "ProcessPoolExecutor": """
        pool = concurrent.futures.ProcessPoolExecutor(1, context)
        pool.submit(load).result()
        await_change()
        multiprocessing.active_children()[0].kill()
    """,
    "a server's worker": """
        worker = context.Process(target=serve, daemon=True)
        worker.start()
        await_change()
        worker.kill()
    """,
    "a process that returns": """
        context.Process(target=work).start()
        await_change()
        open("ending", "w").close()
    """,
}

PARENT = """
{first_line}

def load():
    import settings
    open("loaded", "w").close()

def serve():
    load()
    time.sleep(600)

def work():
    load()
    until(lambda: os.path.exists("ending"))

def await_change():
    until(lambda: os.path.exists("loaded"))
    kvorum.Client(url).put(prefix + "value", "new")
    until(lambda: os.path.exists("applying"))

if __name__ == "__main__":
    import settings
    context = multiprocessing.get_context("{method}")
{child}
    open("ended", "w").close()
    time.sleep(600)
"""


@contextmanager
def running(source):
    """Yield a program, its directory and its folder."""
    directory, prefix = Path(path(unique())), new_folder("old")
    directory.mkdir()
    (directory / "main.py").write_text(PRELUDE + textwrap.dedent(source))
    (directory / "settings.py").write_text(PRELUDE + SETTINGS)
    variables = {**os.environ, "FOLDER": prefix}
    with subprocess.Popen([sys.executable, "-W", "ignore", "main.py"], cwd=directory, env=variables, start_new_session=True) as p:
        try:
            yield p, directory, prefix
        finally:
            with suppress(ProcessLookupError):
                os.killpg(p.pid, 9)


class Ends(unittest.TestCase):
    def check_all(self, outcome, expected):
        with ThreadPoolExecutor(4) as threads:
            self.assertEqual(dict(zip(expected, threads.map(outcome, expected), strict=True)), expected)

    def test_only_a_normal_end_withdraws_the_report(self):
        def exit_code_and_reports(source):
            with running(source) as (program, _, prefix):
                return program.wait(PATIENCE), len(statuses(prefix))

        asynchronous = """
            async def main():
                checking = asyncio.Event()
                async def health():
                    checking.set()
                    await asyncio.sleep({})
                await kvorum.aio.Client(url).follow(prefix, "m", "cache", lambda keys: None, health)
                await checking.wait()
                {}
            {}(main())
        """
        self.check_all(
            exit_code_and_reports,
            {
                "sys.exit(follow())": (0, 0),
                "sys.exit(follow() or 3)": (3, 1),
                "follow(); raise SystemExit(3)": (3, 1),
                "raise SystemExit(follow())": (0, 0 if sys.version_info >= (3, 12) else 1),
                "follow(); concurrent.futures.ThreadPoolExecutor().submit(sys.exit, 3).exception()": (0, 0),
                asynchronous.format(0, "await asyncio.sleep(0.1)", "asyncio.run"): (0, 0),
                asynchronous.format(600, "", "asyncio.run"): (0, 0),
                asynchronous.format(600, "", "asyncio.new_event_loop().run_until_complete"): (0, 0),
                asynchronous.format(600, "sys.exit(3)", "asyncio.run"): (3, 1),
            },
        )

    def test_a_crashed_program_confirms_nothing_while_its_job_finishes(self):
        source = """
            import threading
            def handle(job, check):
                open("running", "w").close()
                until(lambda: not any("the folder" in thread.name for thread in threading.enumerate()))
            with kvorum.Client(url) as client:
                client.follow(prefix, "m", "cache", lambda keys: None)
                client.enqueue(prefix.strip("/"), "job")
                client.work(prefix.strip("/"), handle, finish_wait=600)
                until(lambda: os.path.exists("running"))
                sys.exit(3)
        """
        with running(source) as (program, _, prefix):
            self.assertEqual((program.wait(PATIENCE), len(statuses(prefix))), (3, 1))

    def test_the_end_of_the_event_loop_is_no_failure_of_a_callback(self):
        source = """
            async def main():
                checking = asyncio.Event()
                async def health():
                    checking.set()
                    await asyncio.sleep(600)
                await kvorum.aio.Client(url).follow(prefix, "m", "cache", lambda keys: None, health)
                await checking.wait()
            kvorum.aio.EXIT = 600  # however slow this machine is
            asyncio.run(main())
            time.sleep(1)
            open("ended", "w").close()
            time.sleep(600)
        """
        with running(source) as (_, directory, prefix):
            until((directory / "ended").exists)
            self.assertNotIn("failed", statuses(prefix))

    def test_a_spawned_child_is_a_helper_between_its_imports_and_its_target(self):
        source = """
            bootstrap = multiprocessing.process.BaseProcess._bootstrap
            def check_first(*arguments):
                return bootstrap(*arguments) if kvorum._process.is_helper() else 3
            multiprocessing.process.BaseProcess._bootstrap = check_first

            if __name__ == "__main__":
                child = multiprocessing.get_context("spawn").Process(target=int)
                child.start()
                child.join()
                sys.exit(child.exitcode)
        """
        with running(source) as (program, _, _):
            self.assertEqual(program.wait(PATIENCE), 0)

    def test_only_the_death_of_a_servers_worker_is_a_crash(self):
        def status(case):
            method, first_line, child = case
            child = textwrap.indent(textwrap.dedent(CHILDREN[child]), "    ")
            with running(PARENT.format(method=method, first_line=first_line, child=child)) as (_, directory, prefix):
                until((directory / "ended").exists)
                return until(lambda: set(statuses(prefix)) & {"current", "failed"}).pop()

        self.check_all(
            status,
            {
                ("spawn", "", "a server's worker"): "failed",
                ("spawn", "import settings", "a server's worker"): "failed",
                ("forkserver", "", "Pool"): "current",
                ("forkserver", "import settings", "Pool"): "current",
                ("spawn", "import settings", "Pool"): "current",
                ("forkserver", "", "ProcessPoolExecutor"): "current",
                ("forkserver", "", "a process that returns"): "current",
                ("spawn", "", "a process that returns"): "current",
            },
        )
