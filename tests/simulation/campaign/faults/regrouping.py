"""Regrouping while everything else goes wrong."""

from __future__ import annotations

from contextlib import AbstractContextManager, nullcontext
from random import Random
from typing import TYPE_CHECKING, Final
from unittest.mock import patch

from dynamokv.protocol.membership.joining import founding
from dynamokv.wire.messages import Management, ManageRequest, StatusReply
from tests.simulation.campaign.faults.ring import Change

if TYPE_CHECKING:
    from tests.simulation.campaign.plan import Plan

CALL_MS: Final = 300


class Regroup(Change):
    """An operator keeps asking a scattered ring to regroup. Only a round that runs is a strike."""

    name = "regrouping"
    spares_sites = True
    shuns = ("zones_alone",)
    period_seconds = 0.2

    @classmethod
    def fits(cls, plan: Plan) -> bool:
        largest = max(map(plan.sites.count, plan.sites), default=plan.members)
        has_teams = 1 < plan.n < largest and not largest % plan.n
        return has_teams and plan.partitions >= 4 and super().fits(plan)

    @classmethod
    def usual_share(cls) -> float:
        return 0.9  # few layouts fit

    def begin(self) -> None:
        self._epochs: set[int] = set()
        self.world.cluster.watchers.append(self._count_rounds)
        self.strike()  # before another fault takes a member away
        super().begin()

    def end(self) -> None:
        self.world.cluster.watchers.remove(self._count_rounds)

    def strike(self) -> bool:
        """Ask any member."""
        user = self.world.pick(self.random)
        if user is not None and user.ready and not user.paused:
            request = ManageRequest(0, 0, CALL_MS, Management.REGROUP, [])
            self.world.workload.manage(user, request, self._on_reply)
        return False

    def _on_reply(self, reply) -> None:
        self.world.happened["regrouped"] += bool(self.struck) and type(reply) is StatusReply

    def _count_rounds(self, process, _event, _effects) -> None:
        if process.committer is None or not process.core.life.regrouping.is_running:
            return
        ring = process.state.ring
        self._epochs.update(move.began for move in ring.record.moves if move)
        self.struck = len(self._epochs)
        if not process.state.peers.up.issuperset(ring.member_ids):
            self.world.happened["member down in a regrouping"] = 1


def founded_scattered(plan: Plan) -> AbstractContextManager[object]:
    """If this plan regroups, its ring begins with owners that are exchanged at random."""
    plan_region = founding.plan_region

    def scattered(*arguments, **options):
        random = Random(f"{plan.seed} scattered")
        planned = yield from plan_region(*arguments, **options)
        owners = {at: [*it] for at, it in planned.items()}
        for _ in range(4 * len(owners)):
            one, other = random.sample([*owners.values()], 2)
            place = random.randrange(len(one))
            if one[place] not in other and other[place] not in one:
                one[place], other[place] = other[place], one[place]
        return {at: tuple(it) for at, it in owners.items()}

    is_wanted = Regroup in plan.kinds
    return patch.object(founding, "plan_region", scattered) if is_wanted else nullcontext()
