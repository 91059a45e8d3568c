"""The room of an engine without a bound of its own."""

from math import inf
from types import SimpleNamespace

import pytest

from dynamokv.limits import MiB
from dynamokv.runtime.engines.volume_room import VolumeRoom
from dynamokv.storage.lsm import space
from tests.runtime.engines.custom import FileEngine, member
from tests.support.handles import runtime_of
from tests.waiting import until


def measured(monkeypatch, room, free_bytes, total_bytes=10_000 * MiB):
    monkeypatch.setattr(space, "volume_of", lambda _: (total_bytes, free_bytes))
    room.measure()
    return room.lasting_bytes / MiB, room.limit_bytes / MiB


def test_the_limit_follows_the_volume_and_an_idle_engine_is_not_asked(monkeypatch, tmp_path):
    sizes = [{"storage_bytes": 640 * MiB}, {"storage_bytes": 640 * MiB}]
    room = VolumeRoom(SimpleNamespace(stats=sizes.pop), tmp_path)
    assert measured(monkeypatch, room, 0, total_bytes=0) == (0, inf)
    assert measured(monkeypatch, room, 1000 * MiB) == (640, 1128)
    assert measured(monkeypatch, room, 999 * MiB) == (641, 1128)
    assert len(sizes) == 1
    assert measured(monkeypatch, room, 160 * MiB) == (640, 400)
    assert measured(monkeypatch, room, 60 * MiB) == (640, 350), "its stats raise by now"


@pytest.mark.slow
def test_a_member_with_an_engine_of_its_own_reports_its_room(monkeypatch, tmp_path):
    """It reported none, which counts as enough, so moves filled its disk."""
    monkeypatch.setattr(space, "volume_of", lambda _: (100 * MiB, 10 * MiB))
    with member(tmp_path, FileEngine) as kv:
        rooms = runtime_of(kv).core.life.changes.rooms
        until(lambda: rooms.known, "the room is told")
        (room,) = rooms.known.values()
    assert room.limit == pytest.approx(5 * MiB, rel=0.01)
