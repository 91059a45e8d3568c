"""Local search over the table of owners: it adds missing copies, and then evens out the loads by
exchanges between two members. ``ring/planner.py`` has the rules, and turns the result into moves.

Computing a balanced table from scratch would move most of the data. So the search begins with the
present owners, and changes one copy at a time.

The loads are compared as *excess*: the copies of a member less its fair share. The member with the
least excess is the lowest, the one with the most is the highest.

Rules:
    - The number of copies of a partition in a zone is the zone's fair share for one partition,
      rounded down or up. So zones stay even, whatever is exchanged.
    - Among choices that move equally many copies, the search prefers those that keep a member's
      partitions within its *team*: the set of owners that has over half of that member's share.
      That keeps the number of different sets low (``ring/copysets.py``).
    - The result depends on the arguments only. No ``set`` is iterated, because its order may differ
      between processes.

Measured on one core: up to 0.7 s for 1,000 members and 4,096 partitions, and 10 to 25 ms for 100
members and 512 partitions.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import Counter, deque
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import cache
from itertools import chain
from math import ceil, floor
from typing import Final

from dynamokv.ring.quotas import Weighted, zones_of

type Copyset = tuple[int, ...]
"""The owners of a partition, in ascending order."""

COPY: Final = 1 << 20
"""One copy of a partition, as the fixed-point integer in which loads are compared. Fractions are
too slow, and after rounding errors of floats two members could exchange a partition forever."""


class OwnerTable:
    """The owners of all partitions, while they are being corrected. Members are indices.

    Args:
        members: the members that may own partitions, 1 or more.
        replicas: copies of each partition, from 1 to the number of members.
        held: for each partition, the members that hold it now, each once. There must be at least
            one partition.
        owning_all: members that have to own every partition, at most ``replicas``.

    Attributes:
        held: partition -> its owners, in no particular order.
        replicas: as given.
        shares: member -> its fair share, in units of ``COPY``.
        zones: member -> the number of its zone.
    """

    def __init__(
        self,
        members: Sequence[Weighted],
        replicas: int,
        held: list[list[int]],
        owning_all: Collection[int],
    ) -> None:
        self.held = held
        self.shares = [0] * len(members)
        self.replicas = replicas
        self.zones = [0] * len(members)
        self._own_all: list[int] = []  # the members that have to own every partition
        self._low: list[int] = []  # zone -> the fewest copies of a partition that it holds
        self._high: list[int] = []  # zone -> the most
        for number, zone in enumerate(zones_of(members, replicas, len(held), owning_all)):
            copies = sum(zone.shares.values()) / len(held)
            self._low.append(floor(copies))
            self._high.append(ceil(copies))
            for member, share in zone.shares.items():
                self.zones[member] = number
                self.shares[member] = round(share * COPY)
                if share == len(held):
                    self._own_all.append(member)
        self._excess = [-share for share in self.shares]
        for mine in held:
            for member in mine:
                self._excess[member] += COPY
        # (excess, tie breaker, member) of all members, from the lowest to the highest.
        self._order = sorted(map(self._rank, range(len(members))))
        self._gives: list[deque[int]] = []  # member -> its partitions, in the order of giving

    def repair(self) -> None:
        """Give each partition the right number of owners, in the right zones."""
        needed = [(zone, low) for zone, low in enumerate(self._low) if low]
        teams = self._teams()
        is_right = cache(self._is_right)
        for partition, owners in enumerate(self.held):
            if is_right(tuple(owners)):
                continue
            for member in self._own_all:
                if member not in owners:
                    self._add(partition, member)
            # First bring each zone within its limits, and then the partition to its size.
            self._shrink(partition, self._high, size=0)
            missing = sum([max(0, low - self._count(partition, zone)) for zone, low in needed])
            self._grow(partition, self._low, len(owners) + missing, teams)
            self._shrink(partition, self._low, self.replicas)
            self._grow(partition, self._high, self.replicas, teams)

    def _is_right(self, owners: tuple[int, ...]) -> bool:
        counts = Counter([self.zones[member] for member in owners])
        return (
            len(owners) == self.replicas
            and all(member in owners for member in self._own_all)
            and all(low <= counts[zone] <= self._high[zone] for zone, low in enumerate(self._low))
        )

    def copysets(self) -> list[Copyset]:
        """Partition -> its set of owners."""
        return [tuple(sorted(mine)) for mine in self.held]

    def assign(self, held: Iterable[Copyset]) -> None:
        """Give the partitions these owners, which are in the right zones."""
        for partition, owners in enumerate(held):
            for member in [it for it in self.held[partition] if it not in owners]:
                self._remove(partition, member)
            for member in [it for it in owners if it not in self.held[partition]]:
                self._add(partition, member)

    def balance(self, leaders: Sequence[int | None]) -> None:
        """Exchange owners as long as the excesses of two members differ by more than one copy, as
        far as zones allow.

        Each exchange lowers the sum of the squared excesses, so the search ends.

        Args:
            leaders: the first owner of each partition; None if it is lost.
        """
        self._gives = self._in_order_of_giving(leaders)
        while True:
            order = tuple(self._order)
            if any(self._take(taker, excess + COPY) for excess, _, taker in order):
                continue
            if not any(self._relay(taker, excess + COPY) for excess, _, taker in order):
                return

    def rounded_shares(self, members: Iterable[int]) -> Counter[int]:
        """Each member's share in whole copies. The shares with the largest remainders are rounded
        up, as far as zones allow.

        No exchange makes these loads more even, so ``balance`` changes no table that has them.

        Args:
            members: all members. Among members with equal remainders, the earlier ones in this
                order are rounded up.
        """
        loads = Counter({member: self.shares[member] // COPY for member in members})
        in_zone = Counter([self.zones[member] for member in loads.elements()])
        left = self.replicas * len(self.held) - loads.total()
        by_remainder = sorted(loads, key=lambda member: -(self.shares[member] % COPY))
        # First bring each zone up to the fewest copies that it must hold, then hand out the rest.
        for limits in (self._low, self._high):
            for member in by_remainder:
                zone = self.zones[member]
                is_below = loads[member] * COPY < self.shares[member]
                if left and is_below and in_zone[zone] < limits[zone] * len(self.held):
                    loads[member] += 1
                    in_zone[zone] += 1
                    left -= 1
        return loads

    def _in_order_of_giving(self, leaders: Sequence[int | None]) -> list[deque[int]]:
        """Member -> its partitions, in the order in which it gives them away.

        A member gives away the partitions of its team last. Within the team's partitions, and
        within the others, the order helps to spread the role of first owner, because only a
        partition that moves gets another first owner. A partition goes early if its first owner has
        that role too often. It goes last if this member is its first owner, and does not have that
        role too often.
        """
        # Here the excess counts how often a member is the first owner, and not its copies.
        excess = [-(share // self.replicas) for share in self.shares]
        for leader in leaders:
            if leader is not None:
                excess[leader] += COPY
        teams = self._teams()
        # Member -> its partitions, each behind the three keys by which they are sorted.
        gives: list[list[tuple[bool, bool, int, int]]] = [[] for _ in self.shares]
        for partition, (leader, owners) in enumerate(zip(leaders, self.copysets(), strict=True)):
            surplus = 0
            if leader is not None:
                surplus = excess[leader]
                excess[leader] -= COPY
            for member in owners:
                in_team = teams.get(member) == owners
                gives[member].append(
                    (in_team, member == leader and surplus <= 0, -surplus, partition)
                )
        return [deque([partition for *_, partition in sorted(rows)]) for rows in gives]

    def _teams(self) -> dict[int, Copyset]:
        """Member -> its team, if it has one: the set of owners with over half of its share."""
        sizes = Counter([owners for owners in self.copysets() if len(owners) == self.replicas])
        return {
            member: owners
            for owners, size in sizes.items()
            for member in owners
            if 2 * size * COPY > self.shares[member]
        }

    def _take(self, taker: int, above: int) -> bool:
        """Let ``taker`` take a partition from the highest member that can give it one, among those
        with an excess of more than ``above``."""
        higher = self._order[bisect_left(self._order, (above + 1, 0, 0)) :]
        for _, _, giver in reversed(higher):
            partition = self._pop_giveable(giver, taker)
            if partition is not None:
                self._exchange(partition, giver, taker)
                return True
        return False

    def _relay(self, taker: int, above: int) -> bool:
        """Let ``taker`` take a partition from a middleman, which then takes another partition from
        a member with an excess of more than ``above``.

        Two copies move instead of one. So this is done only if ``taker`` or the highest member is
        off its share by more than one copy, and by more than a tenth of the share.
        """
        highest_excess, _, highest = self._order[-1]
        if highest_excess <= above or not (self._is_unfair(taker) or self._is_unfair(highest)):
            return False
        for _, _, middle in tuple(self._order):
            partition = self._pop_giveable(middle, taker)
            if partition is not None:
                self._exchange(partition, middle, taker)
                if self._take(middle, above):
                    return True
                # The middleman has found no partition to take in turn, so undo the exchange.
                self._gives[taker].pop()
                self._exchange(partition, taker, middle)
        return False

    def _is_unfair(self, member: int) -> bool:
        """Whether a member is off its share by more than one copy, and more than a tenth."""
        return abs(self._excess[member]) > max(COPY, self.shares[member] // 10)

    def _pop_giveable(self, giver: int, taker: int) -> int | None:
        """Pop the first partition that ``giver`` can give to ``taker``; None if there is none."""
        source = self.zones[giver]
        target = self.zones[taker]
        is_same_zone = source == target
        fixed = self._low[source] == self._high[source] or self._low[target] == self._high[target]
        # If a zone's number of copies is fixed, a search across zones would find no partition.
        if giver in self._own_all or (fixed and not is_same_zone):
            return None
        gives = self._gives[giver]
        for _ in range(len(gives)):
            partition = gives.popleft()
            if taker not in self.held[partition] and (
                is_same_zone or self._may_change_zone(partition, source, target)
            ):
                return partition
            gives.append(partition)
        return None

    def _may_change_zone(self, partition: int, source: int, target: int) -> bool:
        """Whether both zones stay within their limits if a copy moves from one to the other."""
        can_spare = self._count(partition, source) > self._low[source]
        return can_spare and self._count(partition, target) < self._high[target]

    def _exchange(self, partition: int, giver: int, taker: int) -> None:
        self._remove(partition, giver)
        self._add(partition, taker)
        self._gives[taker].append(partition)

    def _grow(
        self, partition: int, limits: Sequence[int], size: int, teams: Mapping[int, Copyset]
    ) -> None:
        """Add members of zones below their limits, until there are ``size`` owners. Teammates of
        the present owners come first if they lack a copy, and then the lowest members."""
        owners = self.held[partition]
        while len(owners) < size:
            counts = Counter([self.zones[member] for member in owners])
            mates = [it for owner in owners for it in teams.get(owner, ())]
            preferred = [self._rank(it) for it in mates if self._excess[it] <= -COPY]
            self._add(
                partition,
                next(
                    member
                    for _, _, member in chain(preferred, self._order)
                    if counts.get(self.zones[member], 0) < limits[self.zones[member]]
                    and member not in owners
                ),
            )

    def _shrink(self, partition: int, limits: Sequence[int], size: int) -> None:
        """Remove the highest members of zones above their limits, down to ``size`` owners."""
        owners = self.held[partition]
        while len(owners) > size:
            removable = [
                member
                for member in owners
                if self._count(partition, self.zones[member]) > limits[self.zones[member]]
                and member not in self._own_all
            ]
            if not removable:
                break
            self._remove(partition, max(removable, key=self._excess.__getitem__))

    def _count(self, partition: int, zone: int) -> int:
        """The copies of a partition in a zone."""
        return sum([self.zones[member] == zone for member in self.held[partition]])

    def _add(self, partition: int, member: int) -> None:
        self.held[partition].append(member)
        self._change_load(member, COPY)

    def _remove(self, partition: int, member: int) -> None:
        self.held[partition].remove(member)
        self._change_load(member, -COPY)

    def _change_load(self, member: int, change: int) -> None:
        del self._order[bisect_left(self._order, self._rank(member))]
        self._excess[member] += change
        insort(self._order, self._rank(member))

    def _rank(self, member: int) -> tuple[int, int, int]:
        """The place in ``_order``, which goes from the lowest member to the highest.

        Members with equal excess are in another order after each copy. So the copies that a repair
        adds to similar partitions are spread over many members.
        """
        excess = self._excess[member]
        copies = (excess + self.shares[member]) // COPY
        tie_breaker = (member + 1) * (copies + 1) * 0x9E3779B1 & 0xFFFFFFFF  # a multiplicative hash
        return excess, tie_breaker, member
