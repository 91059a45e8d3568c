"""The operator of a ring in which no owner can repair a range, or too many logs are damaged."""

from __future__ import annotations

from contextlib import closing
from typing import TYPE_CHECKING

from dynamokv.cli.data_files import _abandon
from dynamokv.protocol.repair.recovery.catching_up import why_in_doubt
from dynamokv.testing.simulation.process import Process

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World


def give_up_lost_ranges(world: World) -> bool:
    """Run ``abandon --accept-loss`` at one member that needs it. Returns whether there was one."""
    # In a durable run, neither a power cut nor a single damaged log may need an operator.
    needs_it = _waits_in_vain if world.plan.durable else _has_lost_data
    member = next(filter(needs_it, world.members()), None)
    if member is None:
        return False
    world.happened["lost ranges given up"] += 1
    world.stop(member)
    with closing(member.machine._open_engine()) as engine:
        _abandon(engine, accept_loss=True)
    world.start(member.machine)
    return True


def _has_lost_data(member: Process) -> bool:
    return _waits_in_vain(member) or "abandon" in why_in_doubt(member.state)


def _waits_in_vain(member: Process) -> bool:
    """Whether all other owners have answered, and each may lack some key that it has lost."""
    state = member.state
    return any(
        damage.given.keys() == {*state.ring.other_owners(partition)} and all(damage.given.values())
        for partition, damage in state.trees.unreadable.items()
    )
