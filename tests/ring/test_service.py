"""What a group of members can serve."""

import pytest

from dynamokv.ring.service import GroupService
from dynamokv.types import Consistency
from tests.ring.records import ids, settled_record
from tests.ring.test_regions import EACH, EU, LOCAL, QUORUM, TWO, US


@pytest.mark.parametrize(
    ("members", "regions", "levels_in_us", "is_complete"),
    [
        (EU + US, ["eu", "us"], {QUORUM, LOCAL, EACH}, True),
        (EU, ["eu"], {QUORUM}, False),
        (US, ["us"], {LOCAL}, False),
        (EU + US[:1], ["eu"], {QUORUM}, False),
        (EU[:1] + US[:1], [], set(), False),
    ],
)
def test_each_region_is_counted_apart(members, regions, levels_in_us, is_complete):
    service = GroupService(TWO, set(members))
    assert service.regions() == regions
    assert {QUORUM, LOCAL, EACH}.intersection(service.levels("us")) == levels_in_us
    assert service.incomplete() == ([] if is_complete else [*range(TWO.partitions)])


def test_the_first_region_decides_alone_unless_another_owner_is_up():
    assert TWO.has_voter_majority(set(EU))
    assert not TWO.has_voter_majority(set(US))
    assert not GroupService(TWO, set(EU), up=EU + US[:1]).serves(QUORUM)


def test_a_joint_partition_needs_its_next_owners_too():
    copying, two = settled_record(3).begun({1: ids(1, 2)}), set(ids(0, 1))
    assert GroupService(copying, two).levels() == [QUORUM, 1, 2]
    joint = GroupService(copying.joint([1]), two)
    assert joint.unserved(QUORUM) == [1]
    assert (joint.regions(), joint.regions(any)) == ([], [""])
    assert not joint.serves(Consistency.ALL, quantifier=any)


def test_sloppy_quorum_counts_the_members_of_the_callers_region():
    service = GroupService(TWO, set(EU + US[:1]))
    assert service.sloppy_levels("eu") == [Consistency.ANY, Consistency.SLOPPY_QUORUM]
    assert service.sloppy_levels("us") == service.sloppy_levels("asia") == [Consistency.ANY]


def test_a_partition_is_ownerless_in_a_region_although_another_has_it():
    service, every = GroupService(TWO, set(EU[:1])), [*range(TWO.partitions)]
    assert (service.ownerless(), service.ownerless("eu"), service.ownerless("us")) == (
        [],
        [],
        every,
    )
