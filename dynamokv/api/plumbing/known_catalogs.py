"""``Scope.catalogs``: what a handle remembers of stored indexes, and its way to their fences."""

from __future__ import annotations

from collections.abc import Callable
from types import NoneType, SimpleNamespace
from typing import Any, Final
from weakref import ref

_NO_RING: Final = SimpleNamespace(topology=None, fences={})


class Catalogs(dict[bytes, Any]):
    """A ``KnownCatalog`` by bucket prefix. A result has its scope too, so this keeps no session
    alive, and a copy of the result does without it.

    Attributes:
        topology: the only one in which they count.
        session: returns that of the handle, for any thread.
    """

    topology: object = None
    session: Callable[[], Any] = NoneType

    def follow(self, session: object) -> None:
        """Go by the ring of this session, or of the one behind this view."""
        self.session = ref(getattr(session, "target", session))

    def ring(self) -> Any:
        """The ``RingMap`` of the process."""
        return session.running().state.ring if (session := self.session()) else _NO_RING

    def __reduce__(self) -> tuple[Any, ...]:
        return Catalogs, ()
