"""Topology: the record of the ring's members in data directories of earlier releases.

It is only read: ``conversion.convert`` makes a ring record of it, with the owners that
``placement.place`` derives from it. Rows come from the disk, so ``decode`` checks each field.
"""

from __future__ import annotations

from typing import Any, Final

from dynamokv import limits
from dynamokv.ring.field_checks import check_bytes, check_integer, check_row, check_text
from dynamokv.ring.record import CONTEXT_KEY_BYTES, U64_MAX, RingMember
from dynamokv.types import CLUSTER_ID_BYTES, NODE_ID_BYTES, ClusterId, NodeId
from dynamokv.util.classes import NamedTuple

_MEMBER_FIELDS: Final = 4
"""The number of encoded fields of a member whose ``place`` is its own id. A replacement has its
``place`` as one more field."""


class Member(NamedTuple):
    """One member in the topology.

    Attributes:
        place: 16 bytes that determine its virtual nodes: its own node id, or for a replacement the
            node id of the first member that had this place.
    """

    node_id: NodeId
    address: str
    zone: str
    weight: int
    place: NodeId


class Topology(NamedTuple):
    """The topology of one epoch. Its other fields mean the same as those of ``RingRecord`` with the
    same names.

    Attributes:
        change: the member that is bootstrapping, as a new member or as a replacement; or None.
    """

    cluster_id: ClusterId
    cluster: str
    epoch: int
    partitions: int
    n: int
    seed: int
    context_key: bytes
    members: tuple[Member, ...]
    change: NodeId | None


def decode(fields: object) -> Topology:
    """Decode a stored topology.

    Raises:
        ValueError: a field is of another type or out of range; the message names it.
    """
    raw = Topology._make(check_row("topology", fields, low=9, high=9))
    check_bytes("cluster_id", raw.cluster_id, CLUSTER_ID_BYTES)
    check_text("cluster", raw.cluster, at_least=1)
    check_integer("epoch", raw.epoch, 1, U64_MAX)
    partitions = check_integer("partitions", raw.partitions, 1, limits.PARTITIONS_MAX)
    if partitions & (partitions - 1):
        raise ValueError(f"partitions must be a power of two, not {partitions}")
    check_integer("n", raw.n, 1, limits.REPLICAS_MAX)
    check_integer("seed", raw.seed, 0, U64_MAX)
    check_bytes("context_key", raw.context_key, CONTEXT_KEY_BYTES, 0)  # it may also be empty
    members = tuple(map(_decode_member, check_row("members", raw.members, 1, limits.MEMBERS_MAX)))
    for name in ("node_id", "address", "place"):
        if len({getattr(member, name) for member in members}) < len(members):
            raise ValueError(f"invalid topology: two members have the same {name}")
    if raw.change is not None:
        check_bytes("change", raw.change, NODE_ID_BYTES)
    return raw._replace(members=members)


def _decode_member(fields: object) -> Member:
    row: list[Any] = [*check_row("member", fields, _MEMBER_FIELDS, _MEMBER_FIELDS + 1)]
    RingMember(*row[:_MEMBER_FIELDS])  # The constructor checks these fields.
    place = row[-1] if len(row) > _MEMBER_FIELDS else row[0]
    check_bytes("place", place, NODE_ID_BYTES)
    return Member._make([*row[:_MEMBER_FIELDS], place])
