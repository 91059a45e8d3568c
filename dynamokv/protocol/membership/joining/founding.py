"""Bootstrap of a ring: its first topology record, and the Paxos election of its founder.

The *founder* is the seed that writes the first record; ``seeker.py`` calls this module while no
ring is known. Usually the seed with the lowest address founds. An election is held if the setting
``expect_members`` asks for a majority of the seeds, but not for all. Then any such majority founds
a ring, and two majorities never found one each. The seeds vote by address, in epoch 0 of the Paxos
that later chooses the records (``agreeing/ballots.py``).

Rules:
    - A ring begins at the lowest feature level that its founders name (``ring_level.py``), so that
      no call has to raise it later. Releases before 0.7 name none, and their ring begins without.
    - Without ``expect_members``, all wait for the seed with the lowest address. That seed
      may be a ring of one that restarts with two new seeds, which cannot know of the ring.
    - The processes behind a shared DNS name hold no election, because their addresses change.
    - The elected value is the founder's seed, not its record. A record that another seed completed
      could name a process that has exited, and the ring could not be changed without that member.
    - The lowest seed is a candidate at once. Another seed is one when all lower seeds have been
      silent for a while, if it has a data directory. Without one, it may have forgotten a ring.
    - A seed that learns of another winner reports that winner. The winner may have restarted since
      the election, and would wait for the lower seed forever.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from typing import Final

from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.protocol.membership.agreeing.ballots import Ballots
from dynamokv.protocol.membership.replies import join_request, member_of
from dynamokv.ring.record import RingMember, RingRecord
from dynamokv.ring.record_plan import due_regions, plan_region, voters_of
from dynamokv.ring.regions import regions_in
from dynamokv.ring.ring_id import new_ring_id
from dynamokv.wire.messages.features import FEATURE_LEVEL, Feature


def founding_topology(
    state: ProcessState, members: tuple[RingMember, ...], level: int = FEATURE_LEVEL
) -> RingRecord:
    """The first record of a new ring, in epoch 1. Its first region is that of the founder, who is
    the first member. ``level`` is the lowest feature level of the others."""
    settings, rng = state.settings, state.rng
    count, now_ms = settings.partitions, state.clock.wall_ms()
    founder, level = members[0], min(level, state.named_level)
    members = tuple([replace(it, region=it.region or founder.region) for it in members])
    durable = any(it.durable for it in members if it.region == founder.region)
    record = RingRecord(
        cluster_id=new_ring_id(rng.randbytes(16), now_ms, is_guess=bool(state.seeds)),
        cluster=settings.cluster,
        epoch=1,
        partitions=count,
        n=settings.n,
        seed=int.from_bytes(rng.randbytes(8)),
        context_key=rng.randbytes(16),
        durable=durable,
        members=members,
        voters=(founder.node_id,),
        owners=((founder.node_id,),) * count,
        versions=(1,) * count,
        moves=(None,) * count,
        regions=(founder.region,) if any(member.region for member in members) else (),
        level=level if level >= Feature.RING_LEVELS else 0,
    )
    # So far the founder owns everything, which only makes the record valid. Add the regions that
    # have ``n`` members, and plan the real owners of each region from an empty table.
    ids = record.region_of.keys()
    record = replace(record, regions=(*record.regions, *due_regions(record, ids)))
    empty = ((),) * count
    plans = [plan_region(it._replace(owners=empty), ids) for it in regions_in(record).values()]
    owners = tuple([sum([plan[partition] for plan in plans], ()) for partition in range(count)])
    record = replace(record, owners=owners)
    return replace(record, voters=record.with_voters(voters_of(record)).voters)


def this_member(state: ProcessState) -> RingMember:
    """This node, as an entry of the record."""
    return member_of(join_request(state, with_region=True))


SILENT_SECONDS: Final = 5.0
"""How long all lesser seeds are silent before a seed stands as the founder: enough to restart."""


class FounderElection:
    """One seed's part in the election.

    Attributes:
        winner: the elected seed; empty while this process does not know it.
    """

    def __init__(self, state: ProcessState, ballots: Ballots) -> None:
        self.winner = ""
        self._state = state
        self._ballots = ballots
        self._began = state.clock.monotonic()
        self._heard_at: dict[bytes, float] = {}

    @property
    def is_held(self) -> bool:
        """Whether the founder of these seeds is elected."""
        state = self._state
        # ``state.seeds`` maps each seed to the addresses that its name stands for.
        is_fixed = all(addresses == (seed,) for seed, addresses in state.seeds.items())
        expected = state.settings.expect_members or 0
        return is_fixed and expected < len(state.seeds) < 2 * expected

    def heard(self, seed: bytes) -> None:
        """This seed has answered."""
        self._heard_at[seed] = self._state.clock.monotonic()

    def is_turn_of(self, own: Collection[str], now: float) -> bool:
        """Whether the process with these addresses has won, or stands in for silent seeds."""
        if self.winner:
            return self.winner in own
        if not (self.is_held and self._state.settings.durable):
            return False
        for seed in sorted(self._state.seeds):
            if now - self._heard_at.get(seed.encode(), self._began) < SILENT_SECONDS:
                return False
            if seed in own:
                return True
        return False

    def stand(self, own: set[str], others: Collection[bytes]) -> list[Effect]:
        """Ask the ``others`` for their votes, unless an attempt is in progress. ``own`` has this
        process's addresses, and the least seed among them is proposed."""
        ballots = self._ballots
        if ballots.is_busy:
            return []
        ballots.seeds = (self._state.node_id, *others)
        return ballots.propose(min(own.intersection(self._state.seeds)).encode())
