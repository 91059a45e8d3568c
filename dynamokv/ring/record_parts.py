"""Members, owners and moves, the parts of the ring record, and the checks of single fields.

``record.RingRecord`` checks what depends on several parts, such as owners that have to be members.

Rules:
    - Constructors check exact types, because ``bool`` is an ``int`` in Python. Records come from
      the network and the disk, and a wrong one would send data to the wrong members.
    - An error message shows the type and the size of a wrong value, never its contents. They may be
      huge, or the ring's secret in the wrong field.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Any, Final, Protocol

from dynamokv import limits
from dynamokv.classes import ByFields
from dynamokv.types import NODE_ID_BYTES, NodeId

U64_MAX: Final = 2**64 - 1

CONTEXT_KEY_BYTES: Final = 16

WEIGHT_MAX: Final = 100
"""The greatest ``NodeConfig.weight``."""


class MemberState(IntEnum):
    """What the ring has decided about a member. What the failure detector believes is not in the
    record.

    The values are numbers of the wire and the disk: append new ones, never change one.
    """

    UP = 0
    """It stays, whether it answers at the moment or not."""

    LEAVING = 1
    """It serves as before, while its partitions move to other members."""

    LOST = 2
    """It is replaced, and nothing is read from it. This is final, because other members no longer
    keep for it what it misses."""


class MovePhase(IntEnum):
    """How far a move is. The values are numbers of the wire and the disk, as above."""

    COPYING = 0
    """The next owners copy in the background. Requests ask the owners only."""

    JOINT = 1
    """Requests need a quorum of the owners and one of the next owners."""


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class RingMember(ByFields):
    """One member in the ring record.

    Attributes:
        node_id: 16 bytes; never changes.
        address: address for other members, 1 byte or more; may change.
        zone: failure domain; "" if the member shares none with others.
        weight: relative share of the data, 1 to 100.
        state: up, leaving or lost.
        durable: whether it has a data directory, and so returns with its data.

    Raises:
        ValueError: a field is of another type or out of range.
    """

    node_id: NodeId
    address: str
    zone: str
    weight: int
    state: MemberState = MemberState.UP
    durable: bool = True

    def __post_init__(self) -> None:
        check_bytes("node_id", self.node_id, NODE_ID_BYTES)
        check_text("address", self.address, at_least=1)
        check_text("zone", self.zone, at_least=0)
        check_integer("weight", self.weight, 1, WEIGHT_MAX)
        check_type("state", self.state, MemberState)
        check_type("durable", self.durable, bool)


class JointOwners(tuple[NodeId, ...]):
    """The owners of a partition in a joint move. They never equal plain owners, so that no request
    for both kinds counts only one quorum.

    Attributes:
        next_owners: a request needs its consistency level among these as well.
    """

    next_owners: tuple[NodeId, ...]

    def __new__(cls, owners: Iterable[NodeId], next_owners: Iterable[NodeId]) -> JointOwners:
        """Both in ascending order."""
        made = super().__new__(cls, sorted(owners))
        made.next_owners = tuple(sorted(next_owners))
        return made

    def __eq__(self, other: object) -> bool:
        if type(other) is not JointOwners:
            return False
        return tuple(self) == tuple(other) and self.next_owners == other.next_owners

    def __ne__(self, other: object) -> bool:
        # A tuple has its own.
        return not self == other

    def __hash__(self) -> int:
        return super().__hash__()


def holders_of(owners: tuple[NodeId, ...]) -> tuple[NodeId, ...]:
    """All members that take the writes of a partition with these owners, each once."""
    if type(owners) is not JointOwners:
        return owners
    return tuple(dict.fromkeys((*owners, *owners.next_owners)))


class HasMembers(Protocol):
    """A ring record."""

    @property
    def members(self) -> tuple[RingMember, ...]:
        """In join order."""


def named(record: HasMembers, name: str, *, lost: bool = False) -> RingMember | None:
    """The member with this address, or the only one whose id begins so; ``lost``: also one that is
    lost, if there is no other."""
    members = [m for m in record.members if (m.state is MemberState.LOST) == lost]
    found = [m for m in members if name in (m.address, m.node_id.hex())]
    found = found or [m for m in members if name and m.node_id.hex().startswith(name.lower())]
    if lost and (member := named(record, name)) is not None:
        return member
    return found[0] if len(found) == 1 else None


def addresses_of(record: HasMembers | None) -> dict[NodeId, str]:
    """The addresses of the members that are not lost; none without a record."""
    members = record.members if record is not None else ()
    return {m.node_id: m.address for m in members if m.state is not MemberState.LOST}


def undecidable(down: Collection[str], voters: int, full: Collection[str] = ()) -> str:
    """Why no change can be decided, if too many voters are down, or have a full disk."""
    if 2 * (len(down) + len(full)) < voters:
        return ""
    if 2 * len(down) < voters:
        start = f", or start {', '.join(sorted(down))}" if down else ""
        return (
            f"{len(down) + len(full)} of the {voters} members that decide cannot vote: the disk "
            f"refuses writes at {', '.join(sorted(full))}; free space there{start}"
        )
    return (
        f"{len(down)} of the {voters} members that decide are down: start {', '.join(sorted(down))}"
        ", or give up for good what cannot return, with recover()"
    )


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class PartitionMove(ByFields):
    """The move of one partition to other owners.

    Attributes:
        next_owners: the owners after the move, the primary first. Some may be owners already.
        phase: copying or joint.
        began: epoch of the record that began the move. With the partition, it identifies the move:
            a copy of an earlier one must not count for it.

    Raises:
        ValueError: the phase or the epoch is of another type or out of range.
    """

    next_owners: tuple[NodeId, ...]
    phase: MovePhase
    began: int

    def __post_init__(self) -> None:
        check_type("phase", self.phase, MovePhase)
        check_integer("began", self.began, 1, U64_MAX)


def check_type(name: str, value: object, expected: type) -> None:
    """Refuse a value of any other type, subclasses included."""
    if type(value) is not expected:
        raise ValueError(f"{name} must be {expected.__name__}, not {shown(value)}")


def check_integer(name: str, value: object, low: int, high: int) -> int:
    """The value, if it is an integer from ``low`` to ``high``."""
    if type(value) is not int or not low <= value <= high:
        raise ValueError(f"{name} must be an integer from {low} to {high}, not {shown(value)}")
    return value


def check_integers(name: str, values: Sequence[Any], low: int, high: int) -> None:
    """``check_integer`` for many values, of which few differ."""
    # ``True`` and ``1.0`` would hide behind a 1 in the set.
    for value in set(values) if set(map(type, values)) == {int} else values:
        check_integer(name, value, low, high)


def check_bytes(name: str, value: object, *lengths: int) -> None:
    """Refuse all but byte strings of one of these lengths."""
    if type(value) is not bytes or len(value) not in lengths:
        expected = " or ".join(str(length) for length in lengths)
        raise ValueError(f"{name} must have {expected} bytes, not {shown(value)}")


def check_text(name: str, value: object, at_least: int) -> None:
    """Refuse all but text that fits into a message."""
    # A lone surrogate has no UTF-8 encoding, so the text could not be sent.
    if type(value) is not str or any("\ud800" <= char <= "\udfff" for char in value):
        raise ValueError(f"{name} must be text, not {shown(value)}")
    if not at_least <= len(value.encode()) <= limits.TEXT_BYTES_MAX:
        raise ValueError(f"{name} must have {at_least} to {limits.TEXT_BYTES_MAX} bytes as UTF-8")


def check_row(name: str, value: object, low: int, high: int) -> Sequence[Any]:
    """The value, if it is a list or tuple of ``low`` to ``high`` items. Its items are not
    checked."""
    if not isinstance(value, (list, tuple)) or not low <= len(value) <= high:
        raise ValueError(f"{name} must be a list of {low} to {high} items, not {shown(value)}")
    return value


def shown(value: object) -> str:
    """A wrong value without its contents."""
    match value:
        case int() | None:
            return repr(value)
        case bytes() | str() | list() | tuple():
            return f"{type(value).__name__} of length {len(value)}"
        case _:
            return type(value).__name__
