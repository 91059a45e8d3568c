"""A ring is upgraded while all members, and an old and a new client, contend for hot keys."""

from collections import Counter
from itertools import count

import pytest

import dynamokv
from tests.upgrade.programs.hot_load import TALLIES, HotLoad, merged
from tests.upgrade.rings import Ring, assert_understood_all
from tests.waiting import SECONDS, until

TURNS = 10
"""Of each caller, after each change."""


def wait_for_turns(loads):
    goals = [(load, load.turns() + TURNS) for load in loads.values()]
    until(lambda: all(it.turns() >= goal for it, goal in goals), "calls go on", 6 * SECONDS)


@pytest.mark.chaos
@pytest.mark.timeout(600)
def test_no_acknowledged_write_of_a_hot_key_is_lost(old, new, tmp_path):
    ring, loads = Ring(tmp_path).found(old), {}
    acknowledged = {key: Counter() for key in TALLIES}

    def start_load(handle):
        loads[handle] = handle.run(HotLoad, str(next(names)))

    def stop_load(handle):
        for key, counts in loads.pop(handle).stop().items():
            acknowledged[key].update(counts)
        assert_understood_all(handle)

    names = count()
    for handle in *ring.members.values(), old.connect(ring.seeds), new.connect(ring.seeds):
        start_load(handle)
    wait_for_turns(loads)
    for number in range(3):
        stop_load(ring.members[number])
        ring.stop(number)
        wait_for_turns(loads)
        start_load(ring.start(new, number))
        ring.wait_until_linked()
        wait_for_turns(loads)
    for handle in [*loads]:
        stop_load(handle)
    with dynamokv.connect(ring.seeds) as kv:
        assert {key: merged(kv.read(key).values) for key in TALLIES} == acknowledged
