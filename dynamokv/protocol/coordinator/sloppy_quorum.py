"""The sloppy quorum and hinted handoff at a coordinator, as in section 4.6 of the Dynamo paper.

If one of a key's N owners is unreachable, the next healthy member of the key's preference list
stands in for that owner. This *fallback member* stores the record with a hint, and hands the record
to the owner when the owner returns. There are two ways to use fallback members:

- ``Fallbacks`` serves a put that an owner coordinates, at every level. It pairs each unreachable
  owner with a fallback member, and the coordinator keeps a hint of its own too. These hints do not
  count towards W, because a read among the owners would not find them.
- ``first_reachable`` serves gets and puts at the levels ``SLOPPY_QUORUM`` and ``ANY``, once too few
  owners can answer. It counts the answers of the first N reachable members, owners or not.

For example, the preference list is A, B, C, D, E, the owners are A, B and C, and B is down. Then
``Fallbacks`` lets D keep a hint for B, and ``first_reachable`` makes a quorum among A, C and D.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from dynamokv.ports import Row
from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.protocol.base.process_state import NotAsked
from dynamokv.protocol.coordinator.quorum import Quorum
from dynamokv.protocol.coordinator.visibility import OwnerSets
from dynamokv.protocol.coordinator.write_set import WriteSet
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.repair.hinted_handoff.delivery import fallback_replicas, hint_targets
from dynamokv.ring.record import replicas_of
from dynamokv.types import Consistency, NodeId, replicas_needed
from dynamokv.wire.messages import Hint, Replicate

SILENT_SECONDS: Final = 1.0
"""A call at a sloppy level passes over a member that has not answered for this long. Owners that
are merely busy answer sooner, and so still give a strict quorum."""

SILENT: Final = "no answer in time"


class Fallbacks:
    """The hints of one attempt of a put. The put calls ``local_hints`` and ``send_hints`` when it
    writes.

    Attributes:
        unreachable: the owners that are not asked, and why.
        owner_of: maps each fallback member to the owner that it stands in for. Some unreachable
            owners may have no fallback member.
        hinted: the owners for which a hint is stored, here or at a fallback member.
    """

    def __init__(self, unreachable: dict[NodeId, NotAsked], owner_of: dict[NodeId, NodeId]) -> None:
        self.unreachable = unreachable
        self.owner_of = owner_of
        self.hinted: list[bytes] = []

    @classmethod
    def find(
        cls,
        state: NodeState,
        owner_sets: OwnerSets,
        key: bytes,
        unreachable: dict[NodeId, NotAsked],
    ) -> Fallbacks:
        """Pair the unreachable owners with the next healthy members in the preference list of
        ``key``, which is one of the put's keys."""
        # An owner that was removed from the ring never returns, and so needs no hint.
        expected = {*filter(state.ring.is_member, unreachable)}
        # Keys with different owners have no common preference list.
        owner_of = fallback_replicas(state, key, expected) if len(owner_sets) == 1 else {}
        return cls(unreachable, owner_of)

    def local_hints(self, state: NodeState, quorum: Quorum, writes: WriteSet) -> list[Row]:
        """The coordinator's own hints, which refer to its records and are written with them."""
        targets = [*filter(state.ring.is_member, self.unreachable)]
        if state.ring.abroad and not writes.parts:  # Without ``parts``, each owner gets all keys.
            # Another region that is cut off as a whole gets one hint, not one for each owner.
            targets = hint_targets(state, quorum.owners, self.unreachable)
        rows: list[Row] = []
        for owner in targets:
            # No rows are added if there is no room for hints.
            if added := state.hints.add_reference(owner, *writes.part(owner)):
                rows += added
                self.hinted.append(owner)
        return rows

    def send_hints(self, write: Replicate) -> list[Effect]:
        """Send the records of this write to the fallback members."""
        return [Send(fallback, hint_of(write, owner)) for fallback, owner in self.owner_of.items()]

    def on_acknowledged(self, fallback: NodeId) -> None:
        """A fallback member has stored its hint."""
        if (owner := self.owner_of[fallback]) not in self.hinted:
            self.hinted.append(owner)


NO_FALLBACKS: Final = Fallbacks({}, {})
"""Shared by all requests whose owners are all reachable. It stays empty."""


def hint_of(write: Replicate, owner: NodeId) -> Hint:
    """The message that asks a fallback member to keep this write for ``owner``."""
    return Hint(
        id=write.id,
        version=write.version,
        budget_ms=write.budget_ms,
        target=owner,
        keys=write.keys,
        records=write.records,
    )


def first_reachable(
    state: NodeState,
    level: int,
    owners: tuple[NodeId, ...],
    passed_over: Mapping[NodeId, str],
    extra: int = 0,
) -> Quorum:
    """The sloppy quorum of a key with these owners. It is formed among the first N members of the
    key's preference list that can be asked. ``passed_over`` has the members that have already
    failed the request, each with the reason. ``extra`` is how many members are asked beyond N. The
    ``owners`` of the result are the members to ask, including the fallback members."""
    listed = state.preference_list(level, owners)
    replicas = replicas_of(owners)  # the owners, and late in a move also the next owners
    # Leave out fallback members that have not yet answered on a new connection, because they may be
    # unable to reach this node.
    unanswered = state.features.awaited.difference(replicas)
    stalled = state.peers.withdrawn - {state.node_id}  # their disks do not answer
    unfit = {*passed_over, *unanswered, *stalled}
    able = [it for it in listed if it in state.peers.up and it not in unfit]
    # N is the number of owners in the list. It may be below the ring's ``n``, and is 0 in a region
    # that owns nothing.
    n = len({*owners}.intersection(listed))
    # The preference list for ``ANY`` has the owners of all regions.
    if level == Consistency.ANY:
        n = min(n, state.ring.record.n)
    # While a key moves, its old and its future owners together are more than N, and all of them are
    # asked.
    able_replicas = len({*replicas}.intersection(able))
    asked = able[: max(n, able_replicas) + extra] if n else []
    quorum = Quorum(asked, needed=replicas_needed(level, n), address_of=state.ring.address_of)
    # The owners that are not asked count as failed: errors name them, and a put keeps hints.
    quorum.failed |= {it: NotAsked.STALLED.value for it in replicas if it in stalled}
    quorum.failed |= {it: NotAsked.DOWN.value for it in replicas if it not in state.peers.up}
    quorum.failed |= passed_over
    return quorum


def too_few(state: NodeState, quorum: Quorum) -> str:
    """Why a request cannot begin with this result of ``first_reachable``."""
    uncounted = state.peers.up.difference(quorum.owners, quorum.failed)
    why = " (one without a data directory does not count if all owners have one)"
    cure = "use the level ANY, or bring members back" if quorum.owners else "bring members back"
    return (
        f"the level needs {quorum.needed} of the members, and only {len(quorum.owners)} can answer"
        f"{why if uncounted else ''}: {cure}"
    )


def silent_at(state: NodeState, deadline: float, asked: Iterable[NodeId]) -> float:
    """The time from which the members that are asked now count as silent. The wait is normally at
    most a third of the time left, so that other members can be asked twice more."""
    now = state.clock.monotonic()
    third_of_time_left = (deadline - now) / 3
    seconds = min(SILENT_SECONDS, max(third_of_time_left, state.settings.hedge_after))
    # ``patience`` adds time for the round trips to distant members.
    return min(deadline, now + state.patience(seconds, asked))
