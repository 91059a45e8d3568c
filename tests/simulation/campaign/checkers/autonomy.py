"""A call at ``LOCAL_QUORUM`` depends on no other region. If its own region serves and is well, it
succeeds, is not sloppy, and ends sooner than any round trip between two regions.

The puts of one process keep their order. So a put's time counts from the end of an earlier put of
its key at another level, which may need other regions. It is not timed while that put lasts.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import MILLISECOND, SECOND
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.simulation.campaign.findings import Rule

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

CALM_NS: Final = 2 * SECOND
"""A region is well if none of its processes has started or ended for this long."""

RESTARTS: Final = frozenset({"kill", "power cut", "clean restart", "site outage", "dying relay"})
"""Faults that do nothing but end processes, so that it can be seen which region they have hit."""


class RegionsAreAutonomous:
    """An observer of calls."""

    def __init__(self, world: World) -> None:
        self._world, plan = world, world.plan
        self._users: dict[str, list[Process]] = {}
        self._stirred_ns = dict.fromkeys(world.regions, -CALM_NS)
        # Of puts at other levels: how many are under way, and when the last one has ended.
        self._open: Counter[tuple[Process, bytes]] = Counter()
        self._ended_ns: dict[tuple[Process, bytes], int] = {}
        is_roomy = plan.in_flight_max > 8 and not plan.bounds
        is_spared = all(it.spares_sites or it.name in RESTARTS for it in plan.kinds)
        self._applies = plan.durable and is_roomy and is_spared
        self._far_ns = min(plan.round_trips_ms) * MILLISECOND
        # A forwarded write may be made twice, and each of its commits may wait for another one.
        near_ns = 8 * (plan.latency_us[1] + plan.disk_us) * 1_000
        # A backup pauses writes until the members of all regions have begun its snapshot.
        is_paused = plan.cold_share or "backups" in plan.applications
        self._is_timed = near_ns <= self._far_ns and not is_paused

    def observe(self, user: Process, request: m.Message) -> Callable[[m.Message], None]:
        """A call begins."""
        world, region, began_ns = self._world, self._world.site_of(user), self._world.now_ns
        is_plain = type(request) in (m.GetRequest, m.PutRequest)
        keys = [(user, name) for name in request.names] if type(request) is m.PutRequest else []
        if not (self._is_well(user) and is_plain and request.level == Consistency.LOCAL_QUORUM):
            self._open.update(keys)
            return lambda _: self._on_other_answer(keys)
        epochs = self._epochs(region)
        # With copies in one region only, the call is one at QUORUM, and waits for lease holders.
        record = self._users[region][0].state.ring.topology
        is_timed = self._is_timed and sum(world.serves(it, record) for it in world.regions) > 1

        def on_answer(reply: m.Message) -> None:
            if not self._is_well(user):
                return
            took_ns = world.now_ns - max([began_ns, *(self._ended_ns.get(it, 0) for it in keys)])
            world.happened["regional calls in a cut"] += bool(world.network.cuts)
            if type(reply) is m.Failed:
                is_wrong = reply.code != m.FailedCode.REGROUP
            else:
                is_quiet = is_timed and len(epochs | self._epochs(region)) == 1
                is_late = took_ns >= self._far_ns and not any(self._open[it] for it in keys)
                is_wrong = getattr(reply, "sloppy", False) or (is_quiet and is_late)
            if is_wrong:
                text = f"{region} is well, and after {took_ns / MILLISECOND:.1f} ms {user.name} got"
                world.history.report(Rule.LIVENESS, b"", f"{text} {reply}")

        return on_answer

    def _on_other_answer(self, keys: list[tuple[Process, bytes]]) -> None:
        self._open.subtract(keys)
        self._ended_ns.update(dict.fromkeys(keys, self._world.now_ns))

    def _epochs(self, region: str) -> set[int]:
        return {user.state.ring.epoch for user in self._users[region]}

    def _is_well(self, caller: Process) -> bool:
        """Whether all processes of its region know that it serves, and no fault is within it."""
        if not self._applies:
            return False
        world, region = self._world, self._world.site_of(caller)
        for site in world.regions:
            users = [user for user in world.users() if world.site_of(user) == site]
            if self._users.get(site, users) != users:
                self._stirred_ns[site] = world.now_ns
            self._users[site] = users
        users, machine = self._users[region], caller.host or caller.machine
        return (
            world.now_ns - self._stirred_ns[region] >= CALM_NS
            and region not in (*world.dropped, *map(world.site_of, world.lost))
            and machine not in world.leaving
            and world.process_on(machine) in users
            and all(map(world.process_on, world.machines_in(region)))
            and all(world.serves(region, user.state.ring.topology) for user in users)
        )
