"""Detection of adapters that share a bucket by mistake.

With Redis, two caches are often kept apart by the database numbers in their URLs. A ring has no
such numbers, so both caches get the same URL. If they also have the same key prefix, clearing one
would also clear the other. Giving them separate buckets automatically would lose the keys that are
already stored. So the call that would clear both is refused instead.
"""

from __future__ import annotations

import gc
import os
from collections.abc import Callable, Hashable
from typing import Any
from weakref import WeakKeyDictionary

from dynamokv.api.for_adapters.internals import Internals
from dynamokv.errors import ConfigError
from dynamokv.util.addresses import is_auto, spelled, split_address
from dynamokv.util.interrupts import ignoring


class Adapters:
    """The live adapters of one kind in this process, with the store and the prefix of each.

    Args:
        setting: the name of the setting for the prefix.
    """

    def __init__(self, setting: str) -> None:
        self._setting = setting
        self._known: WeakKeyDictionary[object, tuple[object, object]] = WeakKeyDictionary()

    def add(self, adapter: object, store: object, prefix: object) -> None:
        """Remember an adapter for as long as it lives."""
        with ignoring(TypeError):  # a subclass may be unhashable
            self._known[adapter] = store, prefix

    def discard(self, adapter: object) -> None:
        """Forget an adapter that is closed."""
        with ignoring(TypeError):
            self._known.pop(adapter, None)

    def refuse_if_shared(
        self, adapter: object, call: str, is_twin: Callable[[object], bool] = lambda _: False
    ) -> None:
        """Raise ``ConfigError`` if this call would delete the keys of another adapter. ``is_twin``
        says which adapters are meant to have the same keys."""
        if not all(map(is_twin, self.sharers(adapter))):
            _, prefix = self._known[adapter]
            raise ConfigError(
                f"{call} of a {type(adapter).__name__} would also delete the keys of another one, "
                f"because both use {prefix!r} in the same ring: give each its own "
                f"{self._setting}, or use one object for both"
            )

    def sharers(self, adapter: object) -> list[Any]:
        """The other adapters with the ring and the prefix of this one."""
        if not self._matching(adapter):
            return []
        gc.collect()  # an application that was dropped, as by an earlier test, does not count
        return self._matching(adapter)

    def _matching(self, adapter: object) -> list[Any]:
        # ``keyrefs`` copies the references in one step, so it is safe if other threads add adapters
        # meanwhile.
        alive = [live for reference in self._known.keyrefs() if (live := reference()) is not None]
        known = {id(live): entry for live in alive if (entry := self._known.get(live))}
        if id(adapter) not in known:
            return []
        store, prefix = known.pop(id(adapter))
        matching = []
        for other in alive:
            if id(other) in known:
                other_store, other_prefix = known[id(other)]
                if other_prefix == prefix and is_same_ring(store, other_store):
                    matching.append(other)
        return matching


def is_same_ring(one: Any, other: Any) -> bool:
    """Whether two handles are known to use one ring. It opens neither of them."""
    ours = Internals(one).known_topology()
    theirs = Internals(other).known_topology()
    if ours and theirs:
        return ours.cluster_id == theirs.cluster_id
    return not _places(one).isdisjoint(_places(other))


def _places(store: Any) -> set[Hashable]:
    """The things by which a handle finds its ring: its connection, its directory and its
    addresses."""
    config = getattr(store, "config", None)  # a bucket has none
    places: set[Hashable] = {Internals(store).connection_id}
    if directory := getattr(config, "data_dir", None):
        places.add(os.path.realpath(directory))
    own = (getattr(config, name, None) for name in ("address", "advertise"))
    for address in (*own, *getattr(config, "seeds", ()), *getattr(config, "nodes", ())):
        # The port 0, or a host that the member has yet to find, does not identify a ring.
        if address and split_address(address)[1] and not is_auto(address):
            places.add((Internals(store).scope.cluster, spelled(address)))
    return places
