"""Members and clients of a simulated ring, blocking or asyncio, behind one blocking interface."""

from __future__ import annotations

import asyncio
import inspect
from typing import Any, Final

from dynamokv.testing.ring import Ring

FACES: Final = ("node", "client", "async node", "async client")


class Face:
    """One face, or a bucket of it; calls of the asyncio ones are run to their end."""

    def __init__(self, store: Any) -> None:
        self.store = store

    def __getattr__(self, name: str) -> Any:
        call = getattr(self.store, name)

        def run(*arguments: Any, **options: Any) -> Any:
            result = call(*arguments, **options)
            if inspect.iscoroutine(result):
                return asyncio.run(result)
            return Face(result) if name == "bucket" else result

        return run


def face_of(ring: Ring, name: str) -> Face:
    """A face by its name in ``FACES``."""
    place = ring.client() if name.endswith("client") else ring[1]
    return Face(place.asynchronous if name.startswith("async") else place)
