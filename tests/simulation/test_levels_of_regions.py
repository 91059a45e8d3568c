"""The model of the consistency levels, by which the campaign of regions judges the product."""

from __future__ import annotations

from itertools import combinations, product

import pytest

from dynamokv.types import Consistency
from tests.simulation.campaign.levels import Level

QUORUM, EACH = Level(Consistency.QUORUM), Level(Consistency.EACH_QUORUM)
IN_A, IN_B = (Level(Consistency.LOCAL_QUORUM, region) for region in "ab")
LEVELS = (QUORUM, EACH, IN_A, IN_B, Level(Consistency.ONE), Level(Consistency.ALL))


def quorums(level: Level, owners: str) -> list[set[str]]:
    """All sets of these owners that reach a level. An owner's first letter is its region."""
    names = owners.split()
    regions = {name: name[0] for name in names}
    sets = [{*some} for size in range(len(names)) for some in combinations(names, size + 1)]
    return [some for some in sets if level.is_met(names, some, regions)]


def always_meet(read: Level, write: Level, owners: str) -> bool:
    return all(one & other for one, other in product(quorums(read, owners), quorums(write, owners)))


@pytest.mark.parametrize("owners", ["a1 b1", "a1 a2 b1 b2", "a1 a2 b1 c1", "a1 b1 b2 b3 c1 c2"])
def test_a_read_overlaps_each_write_that_it_has_to_see(owners: str) -> None:
    for read, write in product(LEVELS, LEVELS):
        assert always_meet(read, write, owners) or not read.sees(write), (read, write)


def test_no_more_could_be_promised() -> None:
    for read, write in product(LEVELS, LEVELS):
        if not read.sees(write):
            assert not always_meet(read, write, "a1 a2 a3 b1 b2 b3 c1"), (read, write)


def test_only_the_first_region_has_the_casting_vote() -> None:
    halves = [some for some in quorums(QUORUM, "b1 b2 a1 a2") if len(some) == 2]
    assert halves == [{"b1", "b2"}]
