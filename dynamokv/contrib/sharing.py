"""Detection of adapters that share a bucket by mistake.

With Redis, two caches are often kept apart by the database numbers in their URLs. A ring has no
such numbers, so both get one URL. If they have the same prefix, clearing one also clears the other.
Their keys must stay where they are stored, so the adapters can only warn.
"""

from __future__ import annotations

import os
from collections.abc import Hashable
from typing import Any
from weakref import WeakKeyDictionary

from dynamokv.api.for_adapters.internals import Internals
from dynamokv.util.addresses import is_auto, spelled, split_address
from dynamokv.util.interrupts import ignoring
from dynamokv.util.logs import warn_once


class Adapters:
    """The live adapters of one kind in this process, with the store and the prefix of each.

    Args:
        call: the method that deletes everything under a prefix.
        setting: the name of the setting for the prefix.
    """

    def __init__(self, call: str, setting: str) -> None:
        self._call = call
        self._setting = setting
        self._known: WeakKeyDictionary[object, tuple[object, object]] = WeakKeyDictionary()

    def add(self, adapter: object, store: object, prefix: object) -> None:
        """Remember an adapter for as long as it lives."""
        with ignoring(TypeError):  # a subclass may be unhashable
            self._known[adapter] = store, prefix

    def warn_if_shared(self, adapter: object) -> None:
        """Log once that this adapter deletes the keys of another one."""
        # A list of the references is made in one step, so other threads may add meanwhile.
        alive = [it for reference in self._known.keyrefs() if (it := reference()) is not None]
        others = [self._known[it] for it in alive if it is not adapter]
        if len(others) == len(alive):  # this adapter is not among the known ones
            return
        store, prefix = self._known[adapter]
        if any(theirs == prefix and is_same_ring(store, other) for other, theirs in others):
            warn_once(
                "dynamokv.contrib",
                f"{self._call} of a {type(adapter).__name__} also deletes the keys of another one, "
                f"because both use {prefix!r} in the same ring: to keep them apart, give each its "
                f"own {self._setting}",
            )


def is_same_ring(one: Any, other: Any) -> bool:
    """Whether two handles are known to use one ring. It opens neither of them."""
    ours = Internals(one).known_topology()
    theirs = Internals(other).known_topology()
    if ours and theirs:
        return ours.cluster_id == theirs.cluster_id
    return not _places(one).isdisjoint(_places(other))


def _places(store: Any) -> set[Hashable]:
    """What leads a handle to its ring: its connection, its directory and its addresses."""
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
