"""The promises under "Durability", for every kind of key, through the public API."""

from __future__ import annotations

from collections import Counter
from functools import partial

import pytest

from dynamokv import Indeterminate, Overloaded, ReadFailed, Unavailable, backup
from dynamokv.testing import Ring
from tests.promises.kinds import KINDS, Everything

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("n", [3, 5])
def test_any_majority_of_disks_has_each_write_after_a_power_cut(kind, n):
    """With three copies, writes take the fast path. With five, they take the general one."""
    with Ring(n, n=n, partitions=8) as ring:
        kind(ring[0]).create()
        for number, absent in enumerate(ring.nodes, 1):
            for change, expected in (("write", number), ("delete", None)):
                kind(absent).write("key", number)
                if change == "delete":
                    kind(absent).delete("key")
                for member in ring:
                    ring.crash(member)
                *others, reader = [it for it in ring if it is not absent][: n // 2 + 1]
                for member in others:
                    member.session.start()
                ring.restart(reader)
                assert kind(reader).read("key") == expected
                ring.heal()


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("change", ["write", "delete"])
def test_a_refused_write_never_takes_effect(kind, change):
    """The caller's member is cut off at several times before the call, so that it has noticed that
    or not. Hints and repair then have time to spread whatever it has stored."""
    outcomes, refused = Counter(), []
    with Ring(3, partitions=8, request_timeout=1) as ring:
        kind(ring[0]).create()
        for member in ring:
            for seconds in (0.001, 0.6, 2, 12):
                caller, key = kind(member), f"{member.name} {seconds}"
                caller.write(key, 1)
                ring.partition([member])
                ring.advance(seconds)
                call = partial(caller.write, number=2) if change == "write" else caller.delete
                with pytest.raises((Unavailable, Overloaded, ReadFailed, Indeterminate)) as error:
                    call(key)
                outcomes[error.type] += 1
                if error.type is not Indeterminate:
                    refused.append(key)
                ring.heal()
        ring.advance(70)
        assert outcomes[Unavailable]
        for member in ring:
            assert [it for it in refused if kind(member).read(it) != 1] == []


@pytest.mark.parametrize("stale", range(3))
def test_a_backup_has_the_writes_that_its_own_member_has_missed(stale, tmp_path):
    with Ring(3, partitions=8) as ring:
        lagging, writer, other = (ring[(stale + it) % 3] for it in range(3))
        keys = Everything(writer).create()
        keys.write("changed", 1)
        keys.write("deleted", 1)
        backup.create(lagging, tmp_path)  # The next one is incremental.
        ring.partition([lagging])
        ring.advance(2)
        keys.write("changed", 2)
        keys.write("new", 1)
        keys.delete("deleted")
        ring.crash(writer)  # with the hints
        ring.partition([lagging, other], [writer])
        backup.create(lagging, tmp_path)
    with Ring(1, partitions=8) as ring:
        ring.advance(60)  # The old ring has stopped by now.
        backup.restore(ring[0], tmp_path)
        for key, number in {"changed": 2, "new": 1, "deleted": None}.items():
            Everything(ring[0]).expect(key, number)
