"""The threads of this library."""

import inspect
import sys
from types import ModuleType

import pytest

from dynamokv.util.threads import OwnThread
from tests.documents import run_python


def test_a_thread_starts_while_another_one_imports_greenlet(monkeypatch) -> None:
    """The thread that opens the store died of an ``AttributeError``, and the join timed out."""
    monkeypatch.setitem(sys.modules, "greenlet", ModuleType("greenlet"))
    ran = []
    thread = OwnThread("dynamokv-test", lambda: ran.append(True))
    thread.start()
    thread.join()
    assert ran


def test_no_frame_keeps_the_main_greenlet_of_a_thread() -> None:
    """greenlet freed it while the traceback of a failed opening still referred to it, and the
    garbage collector crashed with a segmentation fault."""
    greenlet = pytest.importorskip("greenlet")
    kept = set()

    def job() -> None:
        for caller in inspect.stack(0)[1:]:
            kept.update(map(type, caller.frame.f_locals.values()))

    thread = OwnThread("dynamokv-test", job)
    thread.start()
    thread.join()
    assert OwnThread in kept
    assert greenlet.greenlet not in kept


SIGNALS = """
import os, queue, signal, dynamokv

signal.pthread_sigmask(signal.SIG_SETMASK, {signal.SIGUSR2})
masks = queue.SimpleQueue()
with dynamokv.join(data_dir="ring") as kv:
    lock = kv.lock("job", on_lost=lambda: masks.put(signal.pthread_sigmask(signal.SIG_BLOCK, ())))
    lock.acquire()
    for name in ("ALRM", "HUP", "INT", "QUIT", "TERM", "USR1", "USR2"):
        number = signal.Signals["SIG" + name]
        signal.pthread_sigmask(signal.SIG_BLOCK, {number})
        os.kill(os.getpid(), number)
        kv.put("key", 1)
        assert signal.sigpending() == {number}
        signal.sigwait({number})
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {number})
assert masks.get() == {signal.SIGUSR2}, "on_lost has the application's mask"
"""


@pytest.mark.slow
def test_a_signal_that_the_application_blocks_waits_for_it(tmp_path) -> None:
    """SIGTERM killed a child of Celery that held the lock of its pool, and the pool hung."""
    ended = run_python("-c", SIGNALS, cwd=tmp_path)
    assert ended.returncode == 0, ended.stderr
