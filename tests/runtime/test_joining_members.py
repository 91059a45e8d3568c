"""Which members ``status()`` shows as joining."""

from types import SimpleNamespace

import pytest

from dynamokv.ring.record import MemberState
from dynamokv.runtime.status import _joining


@pytest.mark.parametrize(
    ("owners", "filling", "leaving", "joining"),
    [
        ("abc", "d", "", "d"),
        ("abcd", "d", "", "d"),  # it has some of its partitions already
        ("abcd", "cd", "", "cd"),
        ("abcd", "b", "", ""),  # an old member with a greater weight
        ("abcd", "bcd", "a", ""),  # they take the partitions of one that leaves
        ("abc", "bcd", "a", "d"),
    ],
)
def test_only_new_members_are_joining(owners, filling, leaving, joining) -> None:
    members = [
        SimpleNamespace(node_id=id, state=MemberState.LEAVING if id in leaving else MemberState.UP)
        for id in "abcd"
    ]
    record = SimpleNamespace(members=members, owners=[tuple(owners)])
    assert _joining(record, set(filling)) == set(joining)
