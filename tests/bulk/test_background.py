"""Work beside the caller: its result or its error arrives, also without a thread."""

import threading

import pytest

from dynamokv.bulk.background import in_background
from tests.waiting import SECONDS


def test_the_work_runs_on_another_thread_and_its_error_arrives():
    assert in_background(threading.get_ident).result(SECONDS) != threading.get_ident()
    with pytest.raises(ZeroDivisionError):
        in_background(lambda: 1 / 0).result(SECONDS)


def test_a_program_that_is_ending_does_the_work_itself(monkeypatch):
    def refuse(_):
        raise RuntimeError("can't create new thread at interpreter shutdown")

    monkeypatch.setattr(threading.Thread, "start", refuse)
    assert in_background(threading.get_ident).result(0) == threading.get_ident()
