"""Which change of a ring an error for lack of room names."""

from dataclasses import replace

import pytest

from dynamokv.ring.cures import ring_cure, with_cure
from tests.ring.records import ids, settled_record


@pytest.mark.parametrize(
    ("members", "n", "cure"),
    [
        (3, 3, "add members"),
        (5, 9, "lower n below 5 with change_n"),
        (6, 5, "lower n below 5 with change_n; or add members"),
        (3, 9, "lower n to 3 with change_n, and run more than 3 members"),
        (2, 3, "run more than 3 members"),
    ],
)
def test_more_members_are_advised_only_where_they_free_room(members, n, cure):
    """A ring with a copy on every host advised more members, each of which got everything too."""
    record = settled_record(members, n=n)
    assert with_cure("full", record, *ids(0)) == f"full; or {cure}"


def test_a_lower_n_is_not_advised_for_copies_that_are_left_out():
    record = settled_record(4)
    zoned = [replace(it, zone=zone) for it, zone in zip(record.members, "aabc", strict=True)]
    record = replace(record, n=4, members=tuple(zoned))
    assert with_cure("full", record, *ids(3)) == "full; or add members in the same zone"


def test_only_a_newcomer_in_its_region_relieves_a_member():
    assert ring_cure(3, 3, 3, "", "eu") == "add members in the same region"


def test_a_member_outside_a_ring_names_only_its_own_cure():
    assert (
        with_cure("full", None, *ids(0)) == with_cure("full", settled_record(3), *ids(7)) == "full"
    )
