"""Copysets: gathers the partitions in few sets of owners, and keeps zones and loads as they are.

The keys of a batch can share one request only if they have the same set of owners. With few sets,
it is also rare that members which fail together own the same key. But joins and leaves, which move
as few copies as possible, add ever more sets.

*Regrouping* reduces the number of sets again, in *rounds* that each move a limited share of the
data. The planner calls ``gather`` for each round, ``gather_at_once`` for a new ring, and
``gather_resized`` when n has changed.

All three change an ``OwnerTable``, in which members are indices. It is *repaired* if each partition
has its ``replicas`` owners in the right zones, and *balanced* if the loads are even too. The
table's ``shares`` are the members' fair numbers of copies, in fixed point: ``COPY`` stands for one
copy.

The sets are chosen greedily, beginning with the present set that has the most partitions. Each set
gets as many partitions as its members have room for, provided that the other partitions can still
be placed. After each such set, either some member has all its copies, or some member or zone has to
be in all further sets. So there are no more sets than members. Members of equal weight form
disjoint *teams* of n, and the last team takes in the members that are left over.

For example, five members A to E own ten partitions with n = 2. So each is *due* four copies::

    partition   0   1   2   3   4   5   6   7   8   9
    before      AB  AB  AC  AD  BC  BE  CD  CE  DE  DE     8 sets
    after       AB  AB  AB  AB  CD  CE  CD  CE  DE  DE     4 sets

1. ``_sizes`` begins with the largest sets, AB and DE. AB gets four partitions, which fills A and B.
   DE gets only two of the other six, because C needs a copy in four of them. C shares two of these
   four with D, and two with E. So the teams are AB and CDE.
2. ``_assigned`` leaves six partitions as they are. Each of the other four keeps one owner.
3. ``_pays`` finds that halving the number of sets is worth these moves. They move 4 of the 20
   copies, which is few enough for one round.

Rules:
    - The few sets that a join or removal adds are left alone, unless gathering them yields disjoint
      teams or moves at most one member's share. Regrouping after each join or removal would triple
      the cost of that change, whereas n newcomers in a row form a team almost by themselves.
    - Each *round* ends in a balanced table. So no ordinary plan, which only evens out the loads,
      undoes the round.
    - Each round raises the number of pairs of partitions that have the same owners. That number is
      bounded, so regrouping ends.

Sources: Cidon et al., "Copysets" (USENIX ATC 2013). The choice of sets is the greedy decomposition
in the proof of the Birkhoff-von Neumann theorem.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Sequence, Set
from fractions import Fraction
from itertools import chain, zip_longest
from math import ceil, comb
from typing import Final

from dynamokv.ring.owner_table import COPY, Copyset, OwnerTable

ROUNDS_FOR_ALL_COPIES: Final = 5
"""A round moves about a fifth of all copies at most. Members need disk space for what they receive,
because they delete what they give away only afterwards."""

GAIN_MIN: Final = Fraction(3, 2)
"""The *gain* is the number of sets now, divided by their number after gathering. A smaller gain
than this is not worth any move."""

GAIN_POSTPONED: Final = 6
SHARES_POSTPONED: Final = 6
"""Regrouping is postponed only if the gain is below ``GAIN_POSTPONED``, and the data to move is
below ``SHARES_POSTPONED`` times the share of an average member. After one join or removal,
regrouping would have a gain of about four, and move up to three shares."""


def gather_at_once(table: OwnerTable) -> None:
    """Gather a repaired table whose partitions have no data yet, so that moves cost nothing.

    Consecutive partitions get different sets, in rotation. So a listing, which goes through the
    partitions in order, asks all members from its start. And regions of the same size rotate in
    step, so the whole ring has no more sets than each region has alone.
    """
    present = table.copysets()
    sizes = _sizes(table, present)
    if len(sizes) < len(set(present)):
        rotation = zip_longest(*[[owners] * size for owners, size in sizes.items()])
        table.assign(filter(None, chain(*rotation)))


def gather_resized(table: OwnerTable, held: Sequence[Sequence[int]]) -> None:
    """Gather a balanced table whose partitions gain or lose owners, so that teams merge or split.

    The table stays as it is if gathering would need more copying than the table's present plan. One
    further copy for each member is allowed, because the rounding of shares may cost that much.

    Args:
        held: partition -> the members that hold it before any move.
    """
    present = [tuple(sorted(holders)) for holders in held]
    planned = table.copysets()
    target = _assigned(present, _sizes(table, present))
    is_cheap = _copied(present, target) <= _copied(present, planned) + len(table.shares)
    if is_cheap and len(set(target)) < len(set(planned)):
        table.assign(target)


def gather(table: OwnerTable, leaders: Sequence[int | None]) -> bool:
    """Make one round of regrouping in a balanced table.

    Args:
        leaders: partition -> its first owner, or None if that is lost. Only ``balance`` uses them.

    Returns:
        Whether there is a round worth making. If not, the table is to be discarded.
    """
    present = table.copysets()
    target = _assigned(present, _sizes(table, present))
    moved = Fraction(_copied(present, target), sum(map(len, present)))
    if not _pays(set(present), set(target), shares_moved=moved * len(table.shares)):
        return False
    # Each move is (new owners, present owners, partition). An even sample of the sorted moves keeps
    # the loads nearly even, and ``balance`` does the rest.
    moves = sorted([(new, present[p], p) for p, new in enumerate(target) if new != present[p]])
    # Take every ``rounds``-th move, and a larger sample if that makes no progress.
    for rounds in range(ceil(moved * ROUNDS_FOR_ALL_COPIES), 0, -1):
        sample = {partition: new for new, _, partition in moves[::rounds]}
        table.assign([sample.get(partition, old) for partition, old in enumerate(present)])
        table.balance(leaders)
        if _pairs_together(table.copysets()) > _pairs_together(present):
            return True
    return False


def _copied(present: Sequence[Copyset], target: Sequence[Copyset]) -> int:
    """The copies that have to be made on the way to the target."""
    return sum([len(set(new) - set(old)) for old, new in zip(present, target, strict=True)])


def _pays(present: Set[Copyset], target: Set[Copyset], *, shares_moved: Fraction) -> bool:
    """Whether the target is worth its moves. ``shares_moved`` is the data that would move, as a
    multiple of the average member's share."""
    if sum(map(len, target)) == len(set(chain(*target))):  # The sets are disjoint.
        return True
    gain = Fraction(len(present), len(target))
    is_postponed = gain < GAIN_POSTPONED and 1 < shares_moved < SHARES_POSTPONED
    return gain >= GAIN_MIN and not is_postponed


def _pairs_together(sets: Iterable[Copyset]) -> int:
    """The pairs of partitions that have the same owners."""
    return sum([comb(size, 2) for size in Counter(sets).values()])


def _sizes(table: OwnerTable, present: Sequence[Copyset]) -> Counter[Copyset]:
    """Choose the sets of owners, and the number of partitions that each set gets.

    Shares have to be rounded to whole copies. If the shares within one team were rounded
    differently, the surplus copies of some members would need sets of their own. So a first draft
    finds the teams. Then whole teams are rounded up, and the remaining copies go to the last team.
    """
    present_sets = _largest_first(Counter([it for it in present if len(it) == table.replicas]))
    loads = Counter(chain(*table.copysets()))
    # The draft divides the partitions with the members' present loads.
    draft = _largest_first(Unplaced(present, table.zones, loads).divide(present_sets))
    order = deque(dict.fromkeys(chain(*draft, range(len(table.shares)))))
    # Rounding all shares down leaves spare copies, which ``rounded_shares`` gives to the first
    # members in the order. With n = 3, 7 spare copies round up two whole teams, and 1 is left over.
    # That one is for the last team, so one member moves from the end to the front.
    rounded_down = sum([share // COPY for share in table.shares])
    left_over = -rounded_down % table.replicas  # as the number of all copies is a multiple of n
    order.rotate(left_over)
    return Unplaced(present, table.zones, table.rounded_shares(order)).divide(draft + present_sets)


def _largest_first(sizes: Counter[Copyset]) -> list[Copyset]:
    return [owners for owners, _ in sizes.most_common()]


class Unplaced:
    """The partitions that have no set yet, and the copies that members and zones have yet to get.

    A member or zone is *due* the copies that it has yet to get. The remaining partitions can be
    placed as long as two things hold. No member is due more copies than there are partitions left.
    And each chosen set gives each zone the zone's due copies per partition, rounded down or up.

    Args:
        present: partition -> its present owners. Members are indices.
        zones: member -> the number of its zone.
        due: member -> the copies that it is to have.
    """

    def __init__(self, present: Sequence[Copyset], zones: Sequence[int], due: Counter[int]) -> None:
        self._replicas = due.total() // len(present)
        self._partitions = len(present)
        self._zones = zones
        self._due = +due  # without the members that are due nothing
        self._zone_due = Counter([zones[member] for member in due.elements()])
        self._sets_of = _by_member(present)

    def divide(self, preferred: Iterable[Copyset]) -> Counter[Copyset]:
        """Divide the partitions among sets of owners, and return how many each set gets. The
        preferred sets are tried before new ones."""
        sizes = Counter[Copyset]()
        for owners in preferred:
            if size := self._place(owners):
                sizes[owners] = size
        while self._partitions:
            owners = self._new_set()
            sizes[owners] = self._place(owners)
            assert sizes[owners]
        return sizes

    def _place(self, owners: Copyset) -> int:
        """Give a set as many partitions as possible, and return their number."""
        if not all(map(self._due.__contains__, owners)):
            return 0
        demands = (
            (self._due, Counter(owners)),
            (self._zone_due, Counter([self._zones[member] for member in owners])),
        )
        size = min([self._room(due, copies) for due, copies in demands])
        self._partitions -= size
        for due, copies in demands:
            for holder, count in copies.items():
                due[holder] -= count * size
                if not due[holder]:
                    del due[holder]
        return size

    def _room(self, due: Counter[int], copies: Counter[int]) -> int:
        """How many partitions a set can get. ``copies`` says how many copies of a partition the set
        gives to each *holder*, which is either a member or a zone.

        A holder's *gap* is how far it would miss its due copies if this set got all partitions.
        Each partition that is left for other sets can close every gap by one copy.
        """
        gap = max([abs(due[holder] - count * self._partitions) for holder, count in copies.items()])
        if gap < max(due.values()):  # Only then can a holder outside the set have a larger gap.
            gap = max([gap, *[count for holder, count in due.items() if holder not in copies]])
        return max(0, self._partitions - gap)

    def _new_set(self) -> Copyset:
        """A new set that can get a partition. It prefers members that already share many
        partitions."""
        # A member that is due a copy of every partition has to be in the set.
        owners = [member for member, due in self._due.items() if due == self._partitions]
        while len(owners) < self._replicas:
            lacking = dict(self._zone_due)
            shared = Counter[int]()
            for member in owners:
                lacking[self._zones[member]] -= self._partitions
                shared.update(chain(*self._sets_of[member]))
            # If a zone still lacks a copy of every partition, the next member has to come from such
            # a zone. Otherwise any zone that lacks a copy will do.
            needed = self._partitions if max(lacking.values()) >= self._partitions else 1
            able = [m for m in self._due if lacking[self._zones[m]] >= needed and m not in owners]
            owners.append(max(able, key=lambda member: (shared.get(member, 0), self._due[member])))
        return tuple(sorted(owners))


def _by_member(sets: Iterable[Copyset]) -> defaultdict[int, list[Copyset]]:
    sets_of = defaultdict(list)
    for owners in sets:
        for member in owners:
            sets_of[member].append(owners)
    return sets_of


def _assigned(present: Sequence[Copyset], sizes: Counter[Copyset]) -> list[Copyset]:
    """A set for each partition. The partitions that can keep the most owners choose first."""
    sets_of = _by_member(sizes)
    # The number of owners that would stay -> partition -> the sets that keep that number of owners.
    fitting: defaultdict[int, dict[int, list[Copyset]]] = defaultdict(dict)
    for partition, owners in enumerate(present):
        overlapping = [copyset for member in owners for copyset in sets_of[member]]
        for it in dict.fromkeys(overlapping):
            fitting[overlapping.count(it)].setdefault(partition, []).append(it)
    room = Counter(sizes)
    chosen = dict[int, Copyset]()
    for kept in sorted(fitting, reverse=True):
        for partition, sets in fitting[kept].items():
            if partition not in chosen and room[best := max(sets, key=room.__getitem__)]:
                chosen[partition] = best
                room[best] -= 1
    rest = room.elements()
    return [chosen.get(partition) or next(rest) for partition in range(len(present))]
