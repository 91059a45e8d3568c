"""The messages by which a ring of release 0.3 yields to another. This release sends none
(``introductions.py``), and reads them only so that their frames are not taken for damaged."""

from __future__ import annotations

from typing import Annotated

from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Bounds, message
from dynamokv.wire.fields import MemberId


@message(100)
class Rival(NamedTuple):
    """A member introduces its ring to a member of another ring. It travels alone in a frame without
    a ring tag, so an earlier release drops nothing else.

    Attributes:
        is_answer: it answers the other member's ``Rival``.
        cluster, cluster_id, partitions, n, durable: the ring's name, id and settings.
        stays: this ring will never yield.
    """

    is_answer: bool
    cluster: str
    partitions: int
    n: int
    durable: bool
    cluster_id: MemberId
    address: str
    stays: bool


@message(101)
class Yield(NamedTuple):
    """A step of a two-phase commit between the members of a ring that may yield to the one at
    ``address``: 1 is prepare, 2 prepared, 3 veto and 4 commit."""

    attempt: int
    step: Annotated[int, Bounds(1, 4)]
    address: str
