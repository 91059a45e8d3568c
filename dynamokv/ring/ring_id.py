"""Ring ids, which tell when and how a ring was founded, as a UUID of version 7 tells its time.

If two rings with the same cluster name meet, the younger was probably founded by mistake, while the
older was out of reach. Both rings need to know which is the younger, so the id carries the founding
time::

    ring id = 6 random bytes | founding time, u48 in ms since 1970 | "seed" or "solo"

``seed`` says that the founder had seeds (addresses to join), none of which knew of a ring. Such a
ring is founded on a *guess*, because an older ring may only have been down. ``solo`` says that the
founder had no seeds. An old stored id may be 16 random bytes. Such a ring counts as founded on
purpose, and before all others.
"""

from __future__ import annotations

from typing import Final

from dynamokv.types import ClusterId

PROVISIONAL_MS: Final = 3_600_000
"""For this long, a ring that was founded on a guess gives way to an older ring that it meets: its
members set their stores aside, and join the older ring. That is time enough for the older ring to
return from a reboot or a repair. After this time, the ring has too many writes to set them aside
without an operator, so it only stops serving."""

_GUESSED: Final = b"seed"
_INTENDED: Final = b"solo"


def new_ring_id(random: bytes, now_ms: int, *, is_guess: bool) -> ClusterId:
    """The id of a ring that is founded now, from six random bytes or more."""
    return ClusterId(random[:6] + now_ms.to_bytes(6) + (_GUESSED if is_guess else _INTENDED))


def founded_ms(ring: bytes) -> int:
    """When a ring was founded, by its founder's clock; 0 if its id does not say."""
    return int.from_bytes(ring[6:12]) if ring.endswith((_GUESSED, _INTENDED)) else 0


def is_provisional(ring: bytes, now_ms: int) -> bool:
    """Whether a ring is so new that it may still turn out to be a mistake."""
    return ring.endswith(_GUESSED) and now_ms < founded_ms(ring) + PROVISIONAL_MS
