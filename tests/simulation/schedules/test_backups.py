"""Backups, beside writes and transactions at the worst moment."""

from contextlib import suppress

import pytest

from dynamokv import Overloaded, QuorumError, backup
from dynamokv.bulk import snapshot
from dynamokv.testing import Ring
from dynamokv.wire.messages.atomic import COMMIT, RELEASE
from dynamokv.wire.messages.snapshots import SnapshotStep
from tests.api.atomic.callers import SteppedCaller

pytestmark = pytest.mark.slow

LINKS = 6


def backed_up(kv, place):
    """The bucket ``bank`` after a backup and a restore."""
    backup.create(kv, place)
    with Ring(1, partitions=1) as other:
        backup.restore(other[0], place)
        return dict(other[0].atomic("bank").items())


def test_a_late_pause_shows_no_write_without_an_earlier_one(tmp_path, monkeypatch):
    """A writer counts through some keys in turn, also between the members' pauses."""
    send, number = snapshot._send, 0

    def count_on():
        nonlocal number
        with suppress(QuorumError, Overloaded):
            for _ in range(LINKS):
                bank.put(str(number % LINKS), number, timeout=0.03)
                number += 1

    def send_pauses_slowly(requests):
        if not requests or requests[0].step != SnapshotStep.PAUSE:
            return (yield from send(requests))
        replies = {}
        for request in requests:
            count_on()
            replies |= yield from send([request._replace(pause_ms=1000)])
        return replies

    with Ring(5, partitions=8) as ring:
        bank = ring.client().atomic("bank")
        count_on()
        monkeypatch.setattr(snapshot, "_send", send_pauses_slowly)
        numbers = sorted(backed_up(ring.client(), tmp_path).values())
    assert numbers[0] >= LINKS
    assert numbers == [*range(numbers[0], numbers[0] + LINKS)]


def test_the_commit_of_one_transaction_decides_no_other(tmp_path):
    def writing(*keys):
        return lambda tx: [tx[kv.atomic("bank")].put(key, 1) for key in keys]

    with Ring(1, partitions=1) as ring:
        kv = ring[0]
        SteppedCaller(kv, writing("a", "b")).before(RELEASE)
        SteppedCaller(kv, writing("c", "d")).before(COMMIT)
        assert backed_up(kv, tmp_path) == {"a": 1, "b": 1}


def test_a_write_after_the_pause_is_in_the_next_backup(tmp_path, monkeypatch):
    take = snapshot.RingSnapshot.take

    def take_then_write(self, pause_ms):
        take(self, pause_ms)
        bank.put("a", 2)

    with Ring(1, partitions=1) as ring:
        bank = ring[0].atomic("bank")
        bank.put("a", 1)
        with monkeypatch.context() as patched:
            patched.setattr(snapshot.RingSnapshot, "take", take_then_write)
            assert backed_up(ring[0], tmp_path) == {"a": 1}
        assert backed_up(ring[0], tmp_path) == {"a": 2}
