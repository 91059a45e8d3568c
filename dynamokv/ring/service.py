"""Availability: what a group of members can serve, for each consistency level and region.

Readiness, alerts, recovery and the choice between rival rings all ask ``GroupService``. It counts
owners by the same function as requests do (``regions.groups_at``), so none of these reports can
disagree with what a call would find.

A request has to reach its consistency level in one or two sets of owners, the partition's *stages*.
So ``stages[0]`` are its present owners. Late in a move, in its *joint* phase, the next owners are a
second stage. The *sloppy* levels also count members that stand in for owners.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Set
from functools import cached_property

from dynamokv.ring.record import MovePhase, RingRecord
from dynamokv.ring.regions import Owners, groups_at, have_all_writes
from dynamokv.types import REGIONAL, SLOPPY, Consistency, NodeId, replicas_needed

type Quantifier = Callable[[Iterable[bool]], bool]
"""``all`` or ``any``: whether something has to hold for all partitions, or for at least one."""


class GroupService:
    """What these members can do without the other members of the record.

    Args:
        members: the members that count in a quorum.
        up: the members that can be reached; by default ``members``. This matters if the first
            region has exactly half of a partition's owners. Those owners are a quorum only while no
            other owner is up.
    """

    def __init__(
        self, record: RingRecord, members: Set[NodeId], up: Container[NodeId] | None = None
    ) -> None:
        self._record = record
        self._members = members
        self._up = members if up is None else up

    def serves(self, level: int, region: str = "", quantifier: Quantifier = all) -> bool:
        """Whether a caller in this region reaches the level for ``all`` partitions, or ``any``."""
        return quantifier(self._reaches(level, region, stages) for stages in self._partitions)

    def levels(self, region: str = "", quantifier: Quantifier = all) -> list[int]:
        """The consistency levels for which ``serves`` is true, without the sloppy levels."""
        regional = sorted(REGIONAL - SLOPPY) if self._record.regions else ()
        numbers = range(1, self._record.copies + 1)
        levels = (Consistency.QUORUM, *numbers, *regional, Consistency.ALL)
        return [int(level) for level in levels if self.serves(level, region, quantifier)]

    def sloppy_levels(self, region: str = "") -> list[int]:
        """The sloppy levels that a caller in this region reaches. Any member can stand in for an
        owner. But a member without a data directory counts only for keys that have an owner without
        one."""
        record = self._record
        in_memory = {it.node_id for it in record.members if not it.durable}
        # A stand-in has to be as durable as the owners, and the level has to hold for every key.
        needs_disks = any(in_memory.isdisjoint(stages[0]) for stages in self._partitions)
        counted = self._members - in_memory if needs_disks else self._members
        present = [it for it in record.members if it.node_id in counted]
        in_region = [it for it in present if not record.regions or it.region == region]
        copies = max(
            len(record.by_region(owners).get(region, ())) for owners, *_ in self._partitions
        )
        has_majority = copies > 0 and len(in_region) >= replicas_needed(Consistency.QUORUM, copies)
        reached = {Consistency.ANY: bool(present), Consistency.SLOPPY_QUORUM: has_majority}
        return [int(level) for level, is_reached in reached.items() if is_reached]

    def regions(self, quantifier: Quantifier = all) -> list[str]:
        """The regions that serve at ``LOCAL_QUORUM``. A ring without regions is the region ""."""
        names = self._record.regions or ("",)
        return [it for it in names if self.serves(Consistency.LOCAL_QUORUM, it, quantifier)]

    def unserved(self, level: int, region: str = "") -> list[int]:
        """The partitions for which a caller in this region does not reach the level."""
        return self._failing(lambda stages: self._reaches(level, region, stages))

    def ownerless(self, region: str | None = None) -> list[int]:
        """The partitions of which the group has no owner, or none in this region. A sloppy level
        takes their writes, but cannot read what was written before."""
        record = self._record
        in_region = {it.node_id for it in record.members if region in (None, it.region)}
        counted = self._members & in_region if record.regions else self._members
        return self._failing(lambda stages: not counted.isdisjoint(stages[0]))

    def incomplete(self) -> list[int]:
        """The partitions of which the group may lack an acknowledged write: it has fewer than
        N - W + 1 of their owners in some region."""
        return self._failing(lambda stages: have_all_writes(self._record, stages[0], self._members))

    @cached_property
    def _partitions(self) -> dict[tuple[Owners, ...], list[int]]:
        """The partitions by their *stages*: ``(owners,)``, or ``(owners, next_owners)`` in a joint
        move. A request needs its level in each stage. Many partitions have the same stages."""
        record = self._record
        by_stages = dict[tuple[Owners, ...], list[int]]()
        for partition, (owners, move) in enumerate(zip(record.owners, record.moves, strict=True)):
            following = (move.next_owners,) if move and move.phase is MovePhase.JOINT else ()
            by_stages.setdefault((owners, *following), []).append(partition)
        return by_stages

    def _reaches(self, level: int, region: str, stages: tuple[Owners, ...]) -> bool:
        return all(
            sum([owner in self._members for owner in group]) >= needed
            for owners in stages
            for group, needed in groups_at(level, self._record, owners, region, self._up)
        )

    def _failing(self, holds: Callable[[tuple[Owners, ...]], bool]) -> list[int]:
        failing = (group for stages, group in self._partitions.items() if not holds(stages))
        return sorted([partition for group in failing for partition in group])
