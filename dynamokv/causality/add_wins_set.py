"""An add-wins set (observed-remove set) whose replicas are the siblings of one key.

Each sibling holds the whole set as its writer left it, and says which adds that writer had seen. An
*add* is one write that adds one or more items. An added item stays in the set unless some sibling
has seen its add but lacks the item. So removed items leave no marks, and an add that a removal has
not seen wins over it.

For example, two writers read {a}. One removes a, and the other adds b. Their siblings {} and {a, b}
merge to {b}: the sibling {} has seen the add of a but lacks a, so a is removed. It has not seen the
add of b, so b stays.

``vector_clock.py`` defines the terms: a *dot* identifies one write, a *context* is a version
vector, and its *floor* is a time up to which it covers the writes of all actors.

Rules:
    - An add is known by the dot of the version that first stored it. A writer reads the set before
      it writes. Its sibling has seen every add that the vector clock of that read covers. So a set
      needs no actor ids for clients.
    - An add also has an id, which its writer chooses. A write that is sent again while its first
      copy is under way gets two dots, and a removal may have seen only one of them. So a sibling
      also lists the ids of the latest adds that it has seen.
    - An expired sibling contributes no items, but its removals still count. Otherwise they would be
      undone by a sibling that lives longer.
    - A merge keeps the context small, by dropping the entries that its floor makes
      redundant (``_without_old_actors``).
    - Items are opaque bytes here. So a tool can merge sets without the application's serializer.

Sources: Bieniusa et al., "An optimized conflict-free replicated set" (arXiv 1210.3368).
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence, Set
from itertools import chain, filterfalse, zip_longest
from typing import Final

from dynamokv.causality.vector_clock import FLOOR, Context, Dot, covers, join_contexts
from dynamokv.util.classes import NamedTuple

RECENT_ADDS_MAX: Final = 32
"""How many ids of adds a sibling lists in ``recent``. A short list is enough, because few other
writes come between the two copies of a repeated write. Each id in the list adds 9 bytes to every
write of the set."""


class Add(NamedTuple):
    """The items of one add that are still in the set. ``dot`` is None until the add is stored."""

    dot: Dot | None
    items: list[bytes]


class SetState(NamedTuple):
    """One sibling, or the merge of several.

    Attributes:
        adds: by id, oldest first. Each has at least one item.
        seen: covers the dots of all earlier adds that are known here, removed or not.
        recent: the ids of the latest adds that are known here, newest first.
    """

    adds: dict[bytes, Add]
    seen: Context
    recent: list[bytes]

    @property
    def items(self) -> list[bytes]:
        """All items, oldest first. An item that several writers added concurrently may appear
        several times."""
        items: list[bytes] = []
        for add in self.adds.values():
            items += add.items
        return items

    def without(self, removed: Set[bytes]) -> SetState:
        """The state after the removal of these items."""
        adds = dict(self.adds)
        for id, (dot, items) in self.adds.items():
            if removed.isdisjoint(items):
                continue
            if left := [*filterfalse(removed.__contains__, items)]:
                adds[id] = Add(dot, left)
            else:
                del adds[id]
        return self._replace(adds=adds)

    def adding(self, id: bytes, items: list[bytes]) -> SetState:
        """The state after an add with a new id."""
        if not items:
            return self
        recent = [id, *self.recent[: RECENT_ADDS_MAX - 1]]
        return SetState({**self.adds, id: Add(None, items)}, self.seen, recent)


def merge(live: Sequence[SetState], expired: Sequence[SetState], context: Context) -> SetState:
    """Merge the live and the expired siblings of a record into one set. ``context`` is the record's
    version vector."""
    siblings = [*live, *expired]
    adds: dict[bytes, Add] = {}
    for sibling in live:
        adds |= sibling.adds
    for sibling in siblings:
        context = join_contexts(context, sibling.seen)
        if len(siblings) > 1:
            adds = dict(_not_removed(adds, sibling))
    if FLOOR in context:
        context = _without_old_actors(context, live)
    # Take the newest id of each sibling, then the second newest of each, and so on.
    by_age = chain.from_iterable(zip_longest(*[sibling.recent for sibling in siblings]))
    recent = [id for id in dict.fromkeys(by_age) if id is not None]
    return SetState(adds, context, recent[:RECENT_ADDS_MAX])


def _without_old_actors(seen: Context, live: Sequence[SetState]) -> Context:
    """Prune a context: leave out the actors below its floor whose adds are all removed. The floor
    covers those adds, so a late sibling cannot bring them back."""
    floor = seen[FLOOR]
    adding = {add.dot.actor for sibling in live for add in sibling.adds.values() if add.dot}
    return {
        actor: time
        for actor, time in seen.items()
        if time > floor or actor == FLOOR or actor in adding
    }


def _not_removed(adds: dict[bytes, Add], sibling: SetState) -> Iterable[tuple[bytes, Add]]:
    """The adds that this sibling has not removed."""
    for id, add in adds.items():
        assert add.dot is not None, "only stored siblings are merged"
        held = sibling.adds.get(id)
        if held is None:
            # The sibling lacks the add. If it has seen the add, it has removed all its items.
            if not covers(sibling.seen, add.dot) and id not in sibling.recent:
                yield id, add
        elif held.items == add.items:
            yield id, add
        else:
            kept = set(held.items)  # Only the items that both sides still have stay.
            if left := [item for item in add.items if item in kept]:
                yield id, Add(add.dot, left)
