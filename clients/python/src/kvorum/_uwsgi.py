"""Refuses the settings of uWSGI with which its workers would not follow a folder.

By default, uWSGI loads the application, and then forks its workers without telling Python. The parent would confirm releases that
no worker has. uWSGI's own hook after a fork is no remedy: it has room for one function, which the application may replace, and
the fork can copy the interpreter's lock while a thread of the client holds it.
"""

import sys
from typing import Any


def check_settings() -> None:
    uwsgi: Any = sys.modules.get("uwsgi")
    if not hasattr(uwsgi, "numproc"):  # only uWSGI's own interpreter has it
        return
    if not uwsgi.has_threads:
        raise RuntimeError("the client needs threads; start uWSGI with --enable-threads and --lazy-apps")
    is_before_fork = uwsgi.worker_id() == 0 and uwsgi.mule_id() == 0 and not _is_spooler(uwsgi)
    has_children = uwsgi.masterpid() != 0 or uwsgi.numproc > 1
    runs_hooks = uwsgi.opt.get("py-call-uwsgi-fork-hooks") in (True, b"true", b"1", b"on", b"yes")
    if is_before_fork and has_children and not runs_hooks:
        raise RuntimeError("uWSGI would fork workers that never receive a change of the folder; start it with --lazy-apps")


def _is_spooler(uwsgi: Any) -> bool:
    return hasattr(uwsgi, "i_am_the_spooler") and bool(uwsgi.i_am_the_spooler())
