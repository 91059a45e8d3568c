"""Every row of the table, the order of rivals, and the model of a site."""

from __future__ import annotations

from itertools import product

import pytest

from dynamokv.protocol.membership.joining.verdicts import (
    FOLLOW,
    IGNORE,
    LEARN,
    SAME,
    STOP,
    TABLE,
    TELL,
    meet,
)
from dynamokv.ring.ring_id import new_ring_id
from dynamokv.wire.messages.introductions import Reach, Stake, newcomer
from tests.protocol.membership.joining import model

OLD, NEW = (new_ring_id(bytes(6), founded, is_guess=True) for founded in (1000, 2000))
EMPTY = newcomer("shop", 8, 3, b"a", "a:1", 1)
OTHER_EMPTY = newcomer("shop", 8, 3, b"b", "b:1", 2)
_SERVES = {"epoch": 5, "size": 1, "reach": Reach.SERVING, "stake": Stake.WRITES, "is_home": True}
ME = EMPTY._replace(ring=OLD, rejoins=True, used_ms=10, started_ms=20, **_SERVES)
PEER = ME._replace(member=b"b", address="b:1", run=2)
RIVAL = PEER._replace(ring=NEW)
MISTAKE = RIVAL._replace(is_provisional=True)
CLONE = ME._replace(address="b:1", run=2, is_home=False, started_ms=30, reach=Reach.MAJORITY)

ROWS = {
    "itself": (ME, ME, IGNORE),
    "another site": (MISTAKE, ME._replace(cluster="staging"), IGNORE),
    "the holder of its address": (EMPTY, PEER._replace(address="a:1"), STOP),
    "a newcomer like it": (EMPTY, OTHER_EMPTY._replace(cluster='"shop"\n'), SAME),
    "a newcomer unlike it": (EMPTY, OTHER_EMPTY._replace(n=5), IGNORE),
    "a newcomer": (ME, OTHER_EMPTY, TELL),
    "a ring to join": (EMPTY, PEER, FOLLOW),
    "a ring with other settings": (EMPTY, PEER._replace(partitions=64), STOP),
    "a newer record": (ME, PEER._replace(epoch=6, lineage=1), LEARN),
    "an older record": (ME, PEER._replace(epoch=4, lineage=1), TELL),
    "the same record": (ME, PEER, SAME),
    "a weaker rival": (ME, MISTAKE, TELL),
    "a rival to join": (MISTAKE, ME, FOLLOW),
    "a stronger rival": (RIVAL, ME, STOP),
}


@pytest.mark.parametrize("row", TABLE)
def test_each_row_is_the_first_that_applies_to_its_example(row):
    me, it, verdict = ROWS[row]
    assert next(name for name, (applies, _) in TABLE.items() if applies(me, it)) == row
    assert meet(me, it) is verdict


STARTING, CUT_OFF = {"reach": Reach.MAJORITY}, {"reach": Reach.MINORITY}
UNWRITTEN = {"stake": Stake.NOTHING}

RIVALS = {
    "writes before age": (MISTAKE, ME._replace(**UNWRITTEN), FOLLOW),
    "writes without a majority": (
        ME._replace(**CUT_OFF),
        RIVAL._replace(**UNWRITTEN),
        FOLLOW,
    ),
    "no seeds": (MISTAKE, ME._replace(stake=Stake.INDEPENDENCE), STOP),
    "an older ring that starts": (ME._replace(**STARTING), MISTAKE._replace(size=9), STOP),
    "no leave to rejoin": (ME, MISTAKE._replace(rejoins=False), STOP),
    "another layout": (ME, MISTAKE._replace(partitions=2 * ME.partitions), STOP),
    "a ring in memory": (ME, MISTAKE._replace(is_durable=True), STOP),
    "a forgotten disk": (RIVAL, ME._replace(**STARTING), STOP),
    "an older ring that starts hours later": (ME._replace(size=6, **STARTING), RIVAL, STOP),
    "the older, though smaller": (ME, RIVAL._replace(size=3), STOP),
    "a fork": (PEER._replace(lineage=1), ME, FOLLOW),
    "a clone": (ME, CLONE, FOLLOW),
    "a snapshot of a running member": (ME, CLONE._replace(used_ms=25), FOLLOW),
    "a clone that started first": (
        ME._replace(used_ms=15, started_ms=40, is_home=False),
        CLONE._replace(reach=Reach.SERVING),
        FOLLOW,
    ),
    "an original that has restarted": (
        ME._replace(used_ms=35, started_ms=40),
        CLONE,
        FOLLOW,
    ),
    "the disk of a member that has moved": (
        CLONE._replace(reach=Reach.SERVING),
        ME._replace(started_ms=40),
        FOLLOW,
    ),
    "a clone in a larger ring": (ME._replace(size=3), CLONE._replace(epoch=6), FOLLOW),
}


@pytest.mark.parametrize("case", RIVALS)
def test_which_rival_stays(case):
    stays, other, verdict = RIVALS[case]
    assert (meet(stays, other), meet(other, stays)) == (TELL, verdict)


def test_the_last_disk_of_an_older_ring_stops_no_site():
    forgotten = ME._replace(size=3, **CUT_OFF)
    assert meet(MISTAKE, forgotten) is meet(forgotten, MISTAKE) is TELL


@pytest.mark.parametrize("other", [RIVAL, MISTAKE, CLONE, PEER._replace(lineage=1)])
def test_of_two_rivals_with_majorities_exactly_one_goes_on(other):
    facts = [
        {"reach": reach, "stake": stake, "size": size, "used_ms": used}
        for reach, stake, size, used in product(list(Reach)[1:], Stake, (1, 3), (10, 25))
    ]
    for mine, theirs in product(facts, repeat=2):
        me, it = ME._replace(**mine), other._replace(**theirs)
        assert [meet(me, it), meet(it, me)].count(TELL) == 1, (me, it)


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("rejoins", [True, False])
@pytest.mark.parametrize(("size", "regions"), model.LAYOUTS)
def test_the_model_holds(size, regions, rejoins):
    assert model.search(model.site(size, rejoins=rejoins, regions=regions), 2) > 400
