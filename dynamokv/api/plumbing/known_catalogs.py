"""A handle's cache of bucket catalogs, which is ``Scope.catalogs``.

A *catalog* has the definitions of a bucket's stored indexes and feeds. Writes use the cached
catalog, so that they need not read it first. A cached catalog is valid only as long as the topology
(the ring's members and their partitions) stays the same. So the cache also gives access to the ring
of its handle, the member or client.
"""

from __future__ import annotations

from collections.abc import Callable
from types import NoneType, SimpleNamespace
from typing import Any, Final
from weakref import ref

from dynamokv.errors import DynamoKVError
from dynamokv.ring.record import BASE_LEVEL
from dynamokv.util.interrupts import ignoring

_NO_RING: Final = SimpleNamespace(topology=None, fences={})


class Catalogs(dict[bytes, Any]):
    """A ``KnownCatalog`` for each bucket, by the prefix of its names.

    The result of a call may refer to its ``Scope``, and through that to this object. A result must
    not keep the session alive, and may be pickled. Therefore this object refers to the session only
    weakly, and is pickled or copied as an empty cache.

    Attributes:
        topology: the topology under which the catalogs were read, and for which they are valid.
        session: a weak reference to the handle's session, the object that carries its requests.
            Any thread may use it. Until ``follow`` is called it is ``NoneType``, whose call returns
            None as a dead reference does.
        trials: the results of trials, each with the time until which it counts. A trial checks that
            this process's class or function gives items the same keys as an index has
            (``indexes/index_trials.py``). The results are kept when the topology changes.
        counterexamples: for each index, an item that has failed a trial, and perhaps an index entry
            of that item (``indexes/index_samples.py``).
    """

    topology: object = None
    session: Callable[[], Any] = NoneType

    def __init__(self) -> None:
        self.trials: dict[Any, tuple[Any, float]] = {}
        self.counterexamples: dict[str, tuple[bytes, bytes | None]] = {}

    def follow(self, session: object) -> None:
        """Use the ring of this session. For the session of ``kv.blocking`` or ``kv.asyncio``, take
        its ``target``, the session of ``kv``, which lives longer."""
        self.session = ref(getattr(session, "target", session))

    def ring(self) -> Any:
        """The ``RingMap`` of the process; an empty stand-in if there is no session."""
        return session.running().state.ring if (session := self.session()) else _NO_RING

    def is_upgrading(self) -> bool:
        """Whether the ring may still have members of the previous release. False while the handle
        is not open."""
        with ignoring(DynamoKVError):
            record = self.ring().topology
            return record is not None and bool(record.level <= BASE_LEVEL)
        return False

    def __reduce__(self) -> tuple[Any, ...]:
        return Catalogs, ()
