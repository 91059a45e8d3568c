"""The threads of this library."""

import inspect
import sys
from types import ModuleType

import pytest

from dynamokv.util.threads import OwnThread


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
