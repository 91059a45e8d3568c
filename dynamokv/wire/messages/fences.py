"""The messages that raise or lift the fence of a bucket with stored indexes or feeds. They are
served by ``protocol/membership/agreeing/fences.py``.

A bucket's *catalog* lists its indexes and feeds. Its *fence*, in the topology, is the lowest
version of the catalog that a writer must know. Owners refuse a writer that knows only an older
catalog, because its write would bypass an index or a feed.
"""

from __future__ import annotations

from typing import Annotated

from dynamokv import limits
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Bounds, Trait, message
from dynamokv.wire.fields import Duration

# ``is_data=False``: these bytes do not count in the size of their message.
_Bucket = Annotated[bytes, Bounds(most=limits.BUCKET_NAME_BYTES_MAX, is_data=False)]


@message(170, Trait.ANY_CALL | Trait.OPEN_TO_CLIENTS | Trait.FOR_ANY_MEMBER | Trait.HEDGED)
class FenceRequest(NamedTuple):
    """Raise the fence of an atomic bucket to ``catalog_version``. If ``lifts`` is set, remove the
    fence instead, unless it is above that version. The sender repeats the request until a
    ``FenceReply`` says that it is done. ``version`` is the version of the ring that the sender
    knows."""

    id: int
    version: int
    budget_ms: Duration
    bucket: _Bucket
    catalog_version: int
    lifts: bool

    @property
    def partitions(self) -> tuple[int]:
        """The partitions whose version the sender must know. A fence gives every partition a new
        version, so naming one partition is enough. A client that repeats the request after the
        change is then told to fetch the new topology. So it knows the fence by the time the request
        is done."""
        return (0,)


@message(171, Trait.CALL_ANSWER)
class FenceReply(NamedTuple):
    """Whether the sender's topology has what was asked for."""

    id: int
    is_done: bool


@message(172)
class WantFence(NamedTuple):
    """Passes a ``FenceRequest`` to the leader, which is to make the change in the topology that
    follows this epoch."""

    epoch: int
    bucket: _Bucket
    catalog_version: int
    lifts: bool
