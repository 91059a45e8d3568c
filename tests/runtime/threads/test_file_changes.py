"""Changes of files that do not hold up the event loop."""

import threading
from functools import partial

from dynamokv.runtime.threads import file_changes
from tests.waiting import until


def test_a_working_disk_has_the_change_on_return_also_after_an_error(tmp_path, monkeypatch):
    monkeypatch.setattr(file_changes, "WAIT_SECONDS", 60)
    changes, path = file_changes.FileChanges(), tmp_path / "mark"
    changes.make(path.unlink)
    changes.make(path.touch)
    assert path.exists()


def test_only_the_latest_change_follows_one_that_hangs(monkeypatch):
    monkeypatch.setattr(file_changes, "WAIT_SECONDS", 0)
    changes, thawed, made = file_changes.FileChanges(), threading.Event(), []
    changes.make(lambda: (made.append("hangs"), thawed.wait()))
    until(lambda: made, "the first change begins")
    for number in range(3):
        changes.make(partial(made.append, number))
    thawed.set()
    until(lambda: made == ["hangs", 2], "the latest change is made")
