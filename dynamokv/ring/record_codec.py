"""Encoding of the ring record for the wire and the disk.

The result is plain values for CBOR, which ``docs/formats/ring-record.md`` shows byte by byte. 512
partitions and 100 members take less than 10 KB, because each change sends the record to all.

A record is one list, with these fields by index. Those from 14 on exist only in later formats::

    0 format        4 partitions     8 durable    12 versions    16 level
    1 cluster_id    5 n              9 members    13 moves       17 regrouping_held
    2 cluster       6 seed          10 voters     14 clears      18 fences
    3 epoch         7 context_key   11 owners     15 regions

A partition's version, and the epoch at which a move began, are written as *ages*: their distance
from the record's epoch, which takes fewer bytes. Voters and owners are positions in ``members``.

Rules:
    - There is one way to write each record, and ``decode`` takes no other. So records are equal if
      their encodings are. The exception is format 5 or 6 with the level of a later format, which
      early builds of a release have stored.
    - The record begins with the number of its format. A new format is sent only when every member
      reads it, because an older release refuses it as a whole.
    - Sizes are checked before items, so that a huge list costs nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import lru_cache
from struct import iter_unpack, pack
from typing import Any, Final

from dynamokv import limits
from dynamokv.ring.record import (
    U64_MAX,
    ClearMark,
    MemberState,
    MovePhase,
    PartitionMove,
    RingMember,
    RingRecord,
    check_integer,
    check_integers,
    check_row,
    shown,
)
from dynamokv.types import NodeId

FORMAT: Final = 1
FORMAT_WITH_CLEARS: Final = 2
"""It has one more field, and is used only while there are clear marks."""
FORMAT_WITH_REGIONS: Final = 3
"""It has the regions after the clear marks, and a region in each member. Only a ring with regions
uses it."""
FORMAT_WITH_LEVEL: Final = 4
"""It has the level after the regions, and is used only if that is not 0."""
FORMAT_WITH_KEY_KINDS: Final = 5
"""The same fields, for levels above ``FORMAT_4_LEVEL_MAX``. Only by an unknown format does a member
of 0.5.0 notice, at its start, that it would misplace the keys in its store."""
FORMAT_WITH_TRANSACTIONS: Final = 6
"""Likewise for levels above ``FORMAT_5_LEVEL_MAX``: a member of 0.6.0 would overwrite intents."""
FORMAT_WITH_CHANGING_N: Final = 7
"""For levels above ``FORMAT_6_LEVEL_MAX``: a member of 0.7.0 takes ``n`` for a constant. It has
``regrouping_held`` and the fences after the level."""
FORMAT_WITH_MORE_VOTERS: Final = 8
"""The same fields, for levels above ``FORMAT_7_LEVEL_MAX``: a member of 0.8.0 would take a record
with more than five voters for damage."""
NEWEST_FORMAT: Final = FORMAT_WITH_MORE_VOTERS

FORMAT_4_LEVEL_MAX: Final = 14
FORMAT_5_LEVEL_MAX: Final = 15
FORMAT_6_LEVEL_MAX: Final = 17
FORMAT_7_LEVEL_MAX: Final = 18

_LEVELS: Final = {
    FORMAT_WITH_LEVEL: (1, FORMAT_4_LEVEL_MAX),
    FORMAT_WITH_KEY_KINDS: (FORMAT_4_LEVEL_MAX + 1, U64_MAX),
    FORMAT_WITH_TRANSACTIONS: (FORMAT_5_LEVEL_MAX + 1, U64_MAX),
    FORMAT_WITH_CHANGING_N: (FORMAT_6_LEVEL_MAX + 1, FORMAT_7_LEVEL_MAX),
    FORMAT_WITH_MORE_VOTERS: (FORMAT_7_LEVEL_MAX + 1, U64_MAX),
}
"""The lowest and the highest level that is read in each format."""

_FIELDS: Final = 14
"""Of format 1."""

_ADDED: Final = (
    (FORMAT_WITH_CLEARS, ()),
    (FORMAT_WITH_REGIONS, ()),
    (FORMAT_WITH_LEVEL, 0),
    (FORMAT_WITH_CHANGING_N, False),
    (FORMAT_WITH_CHANGING_N, ()),
)
"""The fields after those of format 1, in their order: the first format that has each, and its value
in earlier formats."""

_FIELDS_MAX: Final = 64
"""Fields of any later format, so that it is refused as such."""

_LAST: Final = 0x8000
"""Marks the last copy of a partition. The other bits hold the member's position, below 1,024."""

_LAST_PHASE: Final = max(MovePhase)

_ROWS_KEPT: Final = 16
"""Tables of owners that are decoded once: the next record mostly has the same."""

_TABLE_BYTES_MAX: Final = 2 * limits.PARTITIONS_MAX * limits.REPLICAS_MAX


def encode(record: RingRecord) -> list[Any]:
    """The record as lists, ``bytes``, ``str``, ``int`` and ``bool``."""
    positions = {member.node_id: at for at, member in enumerate(record.members)}
    next_owners = {move.next_owners for move in record.moves if move is not None}
    packed = {owners: _pack([owners], positions) for owners in next_owners}
    epoch = record.epoch
    clears = [[it.prefix, [*it.lengths], it.epoch, [*it.absent]] for it in record.clears]
    number = FORMAT_WITH_REGIONS if record.regions else FORMAT_WITH_CLEARS if clears else FORMAT
    if record.level:
        number = max(it for it, (lowest, _) in _LEVELS.items() if lowest <= record.level)
    fences = [[*it] for it in record.fences]
    added = [clears, [*record.regions], record.level, record.regrouping_held, fences]
    return [
        number,
        record.cluster_id,
        record.cluster,
        epoch,
        record.partitions,
        record.n,
        record.seed,
        record.context_key,
        record.durable,
        [_encode_member(member, number) for member in record.members],
        _pack([record.voters], positions),
        _pack(record.owners, positions),
        [epoch - version for version in record.versions],
        [
            [partition, int(move.phase), epoch - move.began, packed[move.next_owners]]
            for partition, move in enumerate(record.moves)
            if move is not None
        ],
        *[value for value, (first, _) in zip(added, _ADDED, strict=True) if first <= number],
    ]


def decode(fields: object) -> RingRecord:
    """Decode a record from a message or from the disk.

    Raises:
        ValueError: these are not exactly the values that ``encode`` returns, or they are of a newer
            format.
    """
    row = check_row("ring record", fields, 1, _FIELDS_MAX)
    number = row[0]
    if type(number) is not int or not FORMAT <= number <= NEWEST_FORMAT:
        raise ValueError(
            f"this release reads ring records of format 1 to {NEWEST_FORMAT}, not {shown(number)}"
        )
    absent = [value for first, value in _ADDED if first > number]
    count = _FIELDS + len(_ADDED) - len(absent)
    row = [*check_row("ring record", row, count, count), *absent]
    # The field that a format adds is not empty in it, or an earlier format would be used.
    clears = check_row("clears", row[14], int(number == FORMAT_WITH_CLEARS), limits.CLEAR_MARKS_MAX)
    regions = check_row("regions", row[15], int(number == FORMAT_WITH_REGIONS), limits.REPLICAS_MAX)
    level = check_integer("level", row[16], *_LEVELS.get(number, (0, 0)))
    fences = check_row("fences", row[18], 0, limits.INDEXED_BUCKETS_MAX)
    epoch = check_integer("epoch", row[3], 1, U64_MAX)
    partitions = check_integer("partitions", row[4], 1, limits.PARTITIONS_MAX)
    rows = check_row("members", row[9], 1, limits.MEMBERS_MAX)
    members = tuple(_decode_member(member, number) for member in rows)
    ages = check_row("versions", row[12], partitions, partitions)
    check_integers("version", ages, 0, epoch - 1)
    return RingRecord(
        cluster_id=row[1],
        cluster=row[2],
        epoch=epoch,
        partitions=partitions,
        n=row[5],
        seed=row[6],
        context_key=row[7],
        durable=row[8],
        members=members,
        voters=_unpack("voters", row[10], members, 1)[0],
        owners=_unpack("owners", row[11], members, partitions),
        versions=tuple([epoch - age for age in ages]),
        moves=_decode_moves(row[13], members, epoch, partitions),
        clears=tuple(map(_decode_clear, clears)),
        regions=tuple(regions),
        level=level,
        regrouping_held=row[17],
        fences=tuple([tuple(check_row("fence", it, low=2, high=2)) for it in fences]),
    )


def is_known(fields: object, record: RingRecord) -> bool:
    """Whether these are of the same ring, and not newer than this record. Nothing else is checked:
    each member gets most records from several others."""
    if not isinstance(fields, (list, tuple)) or not 0 <= len(fields) - _FIELDS <= len(_ADDED):
        return False
    epoch = fields[3]
    return fields[1] == record.cluster_id and type(epoch) is int and epoch <= record.epoch


def has_secret(fields: list[Any]) -> bool:
    """Whether a record that ``is_known`` has its context key, which only members are sent."""
    return bool(fields[7])


def _encode_member(it: RingMember, number: int) -> list[Any]:
    fields = [it.node_id, it.address, it.zone, it.weight, int(it.state), it.durable]
    return [*fields, it.region] if number >= FORMAT_WITH_REGIONS else fields


def _decode_member(fields: object, number: int) -> RingMember:
    count = 7 if number >= FORMAT_WITH_REGIONS else 6
    node_id, address, zone, weight, state, *rest = check_row("member", fields, count, count)
    state = MemberState(check_integer("state", state, 0, max(MemberState)))
    return RingMember(node_id, address, zone, weight, state, *rest)


def _decode_clear(fields: object) -> ClearMark:
    prefix, lengths, epoch, absent = check_row("clear mark", fields, low=4, high=4)
    lengths = check_row("lengths", lengths, 0, limits.CLEAR_LENGTHS_MAX)
    absent = check_row("absent", absent, 0, limits.MEMBERS_MAX)
    return ClearMark(prefix, tuple(lengths), epoch, tuple(absent))


def _decode_moves(
    fields: object, members: tuple[RingMember, ...], epoch: int, partitions: int
) -> tuple[PartitionMove | None, ...]:
    moves: list[PartitionMove | None] = [None] * partitions
    # Many partitions are in the same phase of the same move.
    known: dict[tuple[int, int, bytes | bool], PartitionMove] = {}
    lowest = 0
    for row in check_row("moves", fields, 0, partitions):
        partition, phase, age, owners = check_row("move", row, low=4, high=4)
        # Ascending, so that no partition occurs twice.
        lowest = check_integer("partition", partition, lowest, partitions - 1) + 1
        phase = check_integer("phase", phase, 0, _LAST_PHASE)
        age = check_integer("began", age, 0, epoch - 1)
        # Anything but bytes may be unhashable. It becomes False here, and ``_unpack`` refuses it.
        state = phase, age, type(owners) is bytes and owners
        if state not in known:
            next_owners = _unpack("next owners", owners, members, 1)[0]
            known[state] = PartitionMove(next_owners, MovePhase(phase), epoch - age)
        moves[partition] = known[state]
    return tuple(moves)


def _pack(rows: Iterable[tuple[NodeId, ...]], positions: Mapping[NodeId, int]) -> bytes:
    """Rows of members as 2 bytes each: the member's position, and a mark on the last of a row."""
    numbers = []
    for row in rows:
        numbers += [positions[node_id] for node_id in row]
        numbers[-1] |= _LAST
    return pack(f">{len(numbers)}H", *numbers)


def _unpack(
    name: str, data: object, members: tuple[RingMember, ...], count: int
) -> tuple[tuple[NodeId, ...], ...]:
    if type(data) is not bytes or len(data) % 2 or len(data) > _TABLE_BYTES_MAX:
        raise ValueError(f"{name} must be up to {_TABLE_BYTES_MAX} bytes, not {shown(data)}")
    return _rows(name, data, tuple([member.node_id for member in members]), count)


@lru_cache(_ROWS_KEPT)
def _rows(
    name: str, data: bytes, ids: tuple[NodeId, ...], count: int
) -> tuple[tuple[NodeId, ...], ...]:
    rows: list[tuple[NodeId, ...]] = []
    row: list[NodeId] = []
    same: dict[tuple[NodeId, ...], tuple[NodeId, ...]] = {}
    for (number,) in iter_unpack(">H", data):
        position = number & ~_LAST
        if position >= len(ids):
            raise ValueError(
                f"invalid ring record: {name} refer to member {position}, but there are only "
                f"{len(ids)} members"
            )
        row.append(ids[position])
        if number & _LAST:
            owners = tuple(row)
            rows.append(same.setdefault(owners, owners))
            row = []
    if row or len(rows) != count:
        raise ValueError(f"{name} must have {count} complete rows, not {len(rows)}")
    return tuple(rows)
