"""Changes of ``n`` in a fixed order of steps, under all checkers. They find the mutants of
``mutants/copies.py`` sooner than the seeds of the kind ``copies`` do."""

from __future__ import annotations

from itertools import product
from unittest.mock import patch

import pytest

from dynamokv.protocol.base.effects import Send
from dynamokv.types import Consistency
from dynamokv.wire.messages import Fetched, Replicate
from tests.simulation.__main__ import SEEDS_FOR_PAIRS
from tests.simulation.campaign.faults import FAMILIES
from tests.simulation.campaign.outcome import Outcome
from tests.simulation.campaign.pairs import CHANGES_OF_N, IMPOSSIBLE
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.presets import PRESETS
from tests.simulation.campaign.rounds import Round
from tests.simulation.campaign.run import play


def played(steps, *, room=False, **layout) -> Outcome:
    class Scripted(Round):
        name = "scripted"
        changes_ring = changes_n = True
        measures_room = room
        script = steps

        def begin(self) -> None:
            self.strike()

    usual = {"engine": "memory", "aftermath": False, "operations_per_second": 2.0, "seconds": 2.0}
    with patch.dict(FAMILIES, scripted=Scripted):
        return play(Plan(seed=0, families=(("scripted", 1.0),), **usual | layout))


def raise_to_five(self):
    self.world.change_n(5)
    yield from self.until(lambda: self.world.record().n == 5, 1.0)


def brings_rows_to(members, effect) -> bool:
    return (
        type(effect) is Send
        and type(effect.message) in (Replicate, Fetched)
        and effect.peer in members
    )


def test_a_lowering_keeps_what_the_remaining_owners_have_missed():
    def steps(self):
        world, members = self.world, self.world.members()

        behind = {it.state.node_id for it in members[-2:]}

        def lose_rows(_process, _event, effects):
            effects[:] = [it for it in effects if not brings_rows_to(behind, it)]

        world.cluster.watchers.append(lose_rows)
        for name in world.workload.cold:
            value = world.workload.value()
            world.workload.write(members[0], [name], [value], [b""], Consistency.QUORUM, ttl_ms=0)
        yield 0.05
        world.change_n(1)
        yield 1.0
        world.cluster.watchers.remove(lose_rows)

    outcome = played(steps, members=5, n=5, hint_bytes=0, cold_keys=12, previous_client=True)
    assert outcome.findings == []
    assert outcome.happened["owners dropped for n"] >= outcome.plan.partitions


@pytest.mark.slow
def test_a_raise_waits_for_a_member_without_room_and_goes_on_elsewhere():
    def steps(self):
        yield from raise_to_five(self)
        self.world.room.squeeze(self.world.members()[-1], 0.9)

    outcome = played(steps, room=True, members=5)
    assert outcome.findings == []
    assert outcome.happened["changes that waited for room"]


@pytest.mark.slow
def test_the_copies_of_a_lost_member_fill_no_other():
    begun = []

    def steps(self):
        *others, lost = self.world.members()
        for member in others:
            self.world.room.squeeze(member, 0.9)
        yield 1.4  # between two visits of the operator, who cannot remove a member that seems up
        self.world.lose(lost)
        begun.append((yield from self.until(self.world.takers, 3.0)))

    outcome = played(steps, room=True, members=4, seconds=5.0)
    assert outcome.findings == []
    assert begun == [False], "a move began that cannot fit"
    assert outcome.happened["changes that waited for room"]


@pytest.mark.slow
@pytest.mark.parametrize("disks", [2, 3])
def test_a_raise_gives_no_extra_copy_to_members_in_memory(disks):
    def steps(self):
        jobs = [self.world.visit(9.0, clean=True) for _ in range(2)]
        yield from self.until(lambda: all(it.ready for it in jobs), 1.0)
        yield from raise_to_five(self)

    outcome = played(steps, members=disks, partitions=2, operations_per_second=20.0, heals=False)
    assert outcome.findings == []
    assert outcome.happened["n raised"]
    assert outcome.writes


def test_500_seeds_bring_each_fault_to_a_raise_and_to_a_lowering():
    preset = PRESETS["copies"]
    assert preset.pairs | IMPOSSIBLE.keys() >= {*product(CHANGES_OF_N, FAMILIES)}
    assert len(CHANGES_OF_N) * len(preset.featured) <= SEEDS_FOR_PAIRS


def test_each_seed_of_the_kind_changes_n():
    assert all(PRESETS["copies"].draw(seed).changes_n for seed in range(20))
