"""``Scope.catalogs``: what a handle remembers of stored indexes, and its way to their fences."""

from __future__ import annotations

from collections.abc import Callable
from types import NoneType, SimpleNamespace
from typing import Any, Final
from weakref import ref

BUCKETS_MAX: Final = 1024
"""With the catalogs of more buckets, all are forgotten."""

_NO_RING: Final = SimpleNamespace(topology=None, fences={})


class Catalogs(dict[bytes, Any]):
    """A ``KnownCatalog`` by bucket prefix. A result has its scope too, so this keeps no session
    alive, and a copy of the result does without it."""

    _session: Callable[[], Any] = NoneType
    _topology: object = None

    def follow(self, session: object) -> None:
        """Go by the ring of this session, or of the one behind this view."""
        self._session = ref(getattr(session, "target", session))

    def ring(self) -> Any:
        """The ``RingMap`` of the process."""
        return session.running().state.ring if (session := self._session()) else _NO_RING

    def check(self) -> None:
        """Forget all catalogs if the topology has changed, as it does with a fence or the ring."""
        if (topology := self.ring().topology) is not self._topology or len(self) > BUCKETS_MAX:
            self._topology = topology
            self.clear()

    def __reduce__(self) -> tuple[Any, ...]:
        return Catalogs, ()
