"""The bytes of a ring record, held still by a golden file and shown by its page; every damage to
them; and the conversion of an earlier release's topology."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import replace
from hashlib import sha256
from pathlib import Path
from random import Random
from typing import Any

import pytest

from dynamokv import limits
from dynamokv.ring.legacy.conversion import ConversionError, convert, read_stored
from dynamokv.ring.legacy.placement import place
from dynamokv.ring.record import (
    BASE_LEVEL,
    MemberState,
    MovePhase,
    PartitionMove,
    RingMember,
    RingRecord,
)
from dynamokv.ring.record_codec import decode, encode, has_secret, is_known, needs_lift
from dynamokv.types import ClusterId, NodeId
from dynamokv.wire import codec
from tests.ring.records import ids, newcomer, random_step, settled_record
from tests.ring.rings import node_id, replaced, ring, stored

ROOT = Path(__file__).resolve().parents[2]
GOLDEN = (ROOT / "tests" / "golden" / "record-ring-v1.bin").read_bytes()

A, B, C = (NodeId(bytes([letter]) * 16) for letter in b"abc")
EXAMPLE = RingRecord(
    cluster_id=ClusterId(bytes(range(16))),
    cluster="shop",
    epoch=300,
    partitions=4,
    n=2,
    seed=7,
    context_key=b"sixteen secrets!",
    durable=True,
    members=(
        RingMember(A, "a:7401", "north", 1),
        RingMember(B, "b:7401", "", 2, MemberState.LOST),
        RingMember(C, "c:7401", "south", 1, durable=False),
    ),
    voters=(A,),
    owners=((A, B), (B, A), (C,), (A, C)),
    versions=(299, 1, 300, 300),
    moves=(
        PartitionMove((A, C), MovePhase.JOINT, 298),
        PartitionMove((C, A), MovePhase.COPYING, 300),
        None,
        None,
    ),
)

# --- the format -----------------------------------------------------------------------------------


CLEARED = EXAMPLE.cleared([(b"\x81cpage:", (16, 32))], [C])
IN_REGIONS = EXAMPLE.renamed("eu").with_member(
    RingMember(NodeId(b"d" * 16), "d:7401", "", 1, region="us")
)
RAISED = EXAMPLE.needing(BASE_LEVEL)
FINISHED = EXAMPLE.needing(20)
MORE = tuple(RingMember(bytes([it]) * 16, f"{it}:7401", "", 1) for it in range(7))
WITH_MORE_VOTERS = replace(
    RAISED, members=EXAMPLE.members + MORE, voters=tuple(member.node_id for member in MORE)
)


def golden(number: int) -> bytes:
    return (ROOT / "tests" / "golden" / f"record-ring-v{number}.bin").read_bytes()


def held(record: RingRecord) -> RingRecord:
    return replace(record, regrouping_held=True)


def test_a_record_has_the_golden_bytes() -> None:
    """A change here is a change of wire and disk: it needs a new format number."""
    assert codec.encode(encode(WITH_MORE_VOTERS)) == golden(8)
    assert codec.encode(encode(FINISHED)) == golden(9)


@pytest.mark.parametrize(
    ("number", "record"),
    [
        (1, held(EXAMPLE)),
        (2, held(CLEARED)),
        (3, held(IN_REGIONS)),
        (4, held(RAISED)),
        (5, held(RAISED)),
        (6, held(RAISED)),
        (7, replace(held(RAISED), fences=((b"users", 3),))),
        (8, WITH_MORE_VOTERS),
    ],
)
def test_each_format_is_read_with_the_base_level_in_its_own_epoch(number, record) -> None:
    fields = codec.decode(golden(number))
    assert (fields[0], decode(fields)) == (number, record)
    assert record.level == BASE_LEVEL
    assert needs_lift(fields) == (number < 8)
    assert is_known(fields, record)
    assert decode(encode(record)) == record
    assert not needs_lift(encode(record))


def test_the_present_format_is_read() -> None:
    assert decode(codec.decode(golden(9))) == FINISHED
    assert not needs_lift(encode(FINISHED))


def test_the_first_topology_needs_a_lift_and_damage_does_not() -> None:
    assert needs_lift(stored(ring(3)))
    assert not any(map(needs_lift, (None, [], [0], [True], ["1"])))


def test_a_ring_that_regrouped_before_its_lift_goes_on_doing_so() -> None:
    assert not decode([*codec.decode(golden(6))[:-1], 17]).regrouping_held
    assert not decode([*codec.decode(golden(7))[:-2], False, []]).regrouping_held


@pytest.mark.parametrize(
    ("number", "level"), [(4, 0), (4, 15), (5, 14), (6, 15), (7, 19), (8, 18), (8, 20), (9, 19)]
)
def test_a_level_that_no_release_has_written_in_a_format_is_refused(number, level) -> None:
    fields = codec.decode(golden(number))
    fields[16] = level
    with pytest.raises(ValueError, match="level"):
        decode(fields)


def test_no_record_has_a_level_below_the_base() -> None:
    with pytest.raises(ValueError, match="level"):
        replace(EXAMPLE, level=BASE_LEVEL - 1)


@pytest.mark.parametrize("regions", [[], ["ap"], ["eu", "eu"], [1], "eu", ["us"], ["eu"] * 5])
def test_regions_that_contradict_the_members_are_refused(regions: Any) -> None:
    with pytest.raises(ValueError, match=r"region|voter|owner"):
        decode(put(15, regions)(encode(IN_REGIONS)))


def test_a_clear_mark_replaces_the_last_one_and_keeps_its_absent_members() -> None:
    after = CLEARED.cleared([CLEARED.clears[0].selection], [A])
    (mark,) = after.clears
    assert (mark.epoch, mark.absent, after.versions) == (302, (A, C), (302,) * 4)
    assert [mark.covers(mark.prefix + bytes(size)) for size in (16, 17)] == [True, False]


@pytest.mark.parametrize(
    ("at", "value", "named"),
    [(0, b"", "prefix"), (1, [-1], "length"), (2, 302, "epoch"), (3, [b"c"], "absent")],
)
def test_a_damaged_clear_mark_is_refused(at: int, value: Any, named: str) -> None:
    fields = encode(CLEARED)
    fields[14][0][at] = value
    with pytest.raises(ValueError, match=named):
        decode(fields)


def test_the_format_page_shows_the_golden_bytes() -> None:
    page = (ROOT / "docs" / "formats" / "ring-record.md").read_text("utf-8")
    blocks = re.findall(r"```hex\n(.*?)```", page, re.DOTALL)
    assert b"".join(bytes.fromhex(re.sub(r"#.*", "", block)) for block in blocks) == GOLDEN


def test_a_hundred_members_take_about_ten_kilobytes() -> None:
    """While one more joins, after each of the others has joined in three records of its own."""
    record = settled_record(100, partitions=512, zones="abc" * 34)
    members = tuple(replace(each, zone=f"eu-west-1{each.zone}") for each in record.members)
    record = replace(record, epoch=300, members=members, versions=(1,) * 512)
    record = record.with_member(newcomer(100, "eu-west-1b")).with_voters(ids(*range(100)))
    share = range(0, 512, 33)
    record = record.begun({p: (*record.owners[p][:2], node_id(100)) for p in share}).joint(share)
    assert len(codec.encode(encode(record))) < 10_240


@pytest.mark.sampled
@pytest.mark.unmeasured
@pytest.mark.parametrize(
    "record",
    [
        settled_record(1),
        settled_record(5, n=9, partitions=1),
        replace(settled_record(3), context_key=b""),
        replace(settled_record(3), epoch=2**64 - 1, seed=2**64 - 1, durable=False),
        settled_record(3).recovered(2**31 - 1, ids(0, 1, 2)),
    ],
    ids=["one", "nine copies", "client", "last epoch", "recovered"],
)
def test_round_trip(record: RingRecord) -> None:
    assert decode(codec.decode(codec.encode(encode(record)))) == record


@pytest.mark.slow
def test_round_trip_of_the_largest() -> None:
    test_round_trip(settled_record(limits.MEMBERS_MAX, n=9, partitions=limits.PARTITIONS_MAX))


@pytest.mark.slow
@pytest.mark.unmeasured
@pytest.mark.parametrize("seed", range(5))
def test_round_trips_of_a_random_history(seed: int) -> None:
    random, record, moving = Random(seed), settled_record(5), 0
    for _ in range(200):
        try:
            record = random_step(record, random)(record)
        except ValueError:
            continue
        moving += any(record.moves)
        assert decode(codec.decode(codec.encode(encode(record)))) == record
    assert moving


# --- damage ---------------------------------------------------------------------------------------


def test_a_known_record_is_recognised_without_decoding_it() -> None:
    record = settled_record(4, partitions=4)
    fields = encode(record)
    newer, other = fields.copy(), fields.copy()
    newer[3] += 1
    other[1] = bytes(16)
    assert is_known(fields, record)
    assert is_known(tuple(fields), record.with_voters(record.voters))
    for unknown in (newer, other, fields[:13], None, [*fields[:3], "1", *fields[4:]]):
        assert not is_known(unknown, record)


def test_the_secret_is_found_without_decoding() -> None:
    assert has_secret(encode(EXAMPLE))
    assert not has_secret(encode(replace(EXAMPLE, context_key=b"")))


def test_a_truncated_record_is_refused() -> None:
    for size in range(len(GOLDEN)):
        with pytest.raises(ValueError, match="not valid CBOR"):
            codec.decode(GOLDEN[:size])
    fields = encode(EXAMPLE)
    for size in range(len(fields)):
        with pytest.raises(ValueError, match="ring record must be a list of"):
            decode(fields[:size])


@pytest.mark.slow
@pytest.mark.unmeasured
def test_an_altered_record_is_refused_or_is_another_valid_one() -> None:
    """Whatever is read is written in the same way again, so no part of it was ignored."""
    refused = others = 0
    sound = codec.encode(encode(EXAMPLE))
    for bit in range(8 * len(sound)):
        altered = bytearray(sound)
        altered[bit // 8] ^= 1 << bit % 8
        try:
            fields = codec.decode(bytes(altered))
            record = decode(fields)
        except ValueError:
            refused += 1
            continue
        others += 1
        assert record != EXAMPLE
        assert codec.encode(encode(record)) == codec.encode(fields)
    assert refused > 500 < others


Damage = Callable[[list[Any]], object]


def put(*path: Any) -> Damage:
    """Put the last argument at the place to which the others lead."""
    *inner, at, value = path

    def damage(fields: list[Any]) -> object:
        row = fields
        for position in inner:
            row = row[position]
        row[at] = value
        return fields

    return damage


MOVE = [2, 0, 0, b"\x80\x00"]
REFUSED: list[tuple[str, Damage, str]] = [
    ("no list", lambda fields: None, "ring record must be a list of 1 to 64 items, not None"),
    ("a map", lambda fields: {}, "ring record must be a list of 1 to 64 items, not dict"),
    ("endless", lambda fields: fields * 9, "ring record must be a list of 1 to 64 items"),
    ("a newer format", put(0, 10), "reads ring records of format 1 to 9, not 10"),
    ("format is true", put(0, True), "reads ring records of format 1 to 9, not True"),
    ("a field more", lambda fields: [*fields, 0], "a list of 19 to 19 items, not list of length"),
    ("a newer one with more", lambda fields: [10, *fields], "format 1 to 9, not 10"),
    ("cluster id", put(1, b"short"), "cluster_id must have 16 bytes"),
    ("held is a number", put(17, 1), "regrouping_held must be bool"),
    ("epoch", put(3, "1"), "epoch must be an integer from 1 to .* not str"),
    ("partitions", put(4, 2**32), "partitions must be an integer from 1 to 32768"),
    ("members", put(9, {}), "members must be a list of 1 to 1024 items"),
    ("too many members", put(9, [[]] * 1025), "members must be a list of 1 to 1024 items"),
    ("a member is short", put(9, 1, [A]), "member must be a list of 7 to 7 items"),
    ("state is newer", put(9, 1, 4, 3), "state must be an integer from 0 to 2, not 3"),
    ("state is true", put(9, 1, 4, True), "state must be an integer from 0 to 2, not True"),
    ("durable is a number", put(9, 1, 5, 1), "durable must be bool, not 1"),
    ("no voters", put(10, b""), "voters must have 1 complete rows, not 0"),
    ("two rows of voters", put(10, b"\x80\x00\x80\x01"), "voters must have 1 complete rows, not 2"),
    ("owners are text", put(11, "xx"), "owners must be up to .* bytes, not str"),
    ("half an owner", put(11, b"\x80"), "owners must be up to .* bytes, not bytes of length 1"),
    ("owners are huge", put(11, bytes(600_000)), "owners must be up to 589824 bytes, not bytes"),
    ("owner 3", put(11, b"\x80\x03"), "owners refer to member 3, but there are only 3"),
    ("no end", put(11, b"\x80\x00" * 4 + b"\x00\x00"), "owners must have 4 complete rows, not 4"),
    ("few owners", put(11, b"\x80\x00"), "owners must have 4 complete rows, not 1"),
    ("few versions", put(12, [0]), "versions must be a list of 4 to 4 items"),
    ("version 0", put(12, 1, 300), "version must be an integer from 0 to 299, not 300"),
    ("version is later", put(12, 1, -1), "version must be an integer from 0 to 299, not -1"),
    ("version is false", put(12, 2, False), "version must be an integer .* not False"),
    ("many moves", put(13, [MOVE] * 5), "moves must be a list of 0 to 4 items"),
    ("a move is short", put(13, [[1]]), "move must be a list of 4 to 4 items"),
    ("a move twice", put(13, [MOVE, MOVE]), "partition must be an integer from 3 to 3, not 2"),
    ("partition 4", put(13, 1, 0, 4), "partition must be an integer from 1 to 3, not 4"),
    ("phase 2", put(13, 1, 1, 2), "phase must be an integer from 0 to 1, not 2"),
    ("began in epoch 0", put(13, 1, 2, 300), "began must be an integer from 0 to 299, not 300"),
    ("no next owner", put(13, 1, 3, b""), "next owners must have 1 complete rows"),
]


@pytest.mark.parametrize(("damage", "message"), [pytest.param(d, m, id=i) for i, d, m in REFUSED])
def test_wrong_fields_are_refused(damage: Damage, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        decode(damage(encode(EXAMPLE)))


# --- an earlier release's topology ----------------------------------------------------------------


def test_a_topology_is_converted_without_moving_data() -> None:
    topology = ring(7, zone=lambda i: "abc"[i % 3], weight=lambda i: 1 + i % 2)
    topology = topology._replace(epoch=12)
    record = convert(topology)
    assert record.owners == place(topology)
    assert (record.epoch, set(record.versions), set(record.moves)) == (12, {12}, {None})
    assert record.voters == (node_id(0),)
    assert record.durable
    for old, new in zip(topology.members, record.members, strict=True):
        assert new == RingMember(old.node_id, old.address, old.zone, old.weight)
    for name in ("cluster_id", "cluster", "partitions", "n", "seed", "context_key"):
        assert getattr(record, name) == getattr(topology, name)


def test_the_owners_of_a_stored_topology_stay() -> None:
    """The release that stored this row computed the owners, and their digest."""
    row = (ROOT / "tests" / "golden" / "topology-v1.bin").read_bytes()
    record = read_stored(codec.decode(row))
    owners = b"".join(owner for owners in record.owners for owner in owners)
    assert sha256(owners).hexdigest() == (
        "694be96306a305a8e4ff7168134ed6fb436758c47593f2e0a261a5170b5f3057"
    )


def test_a_replaced_place_keeps_its_partitions() -> None:
    topology = replaced(ring(5), node_id(1), node_id(7))
    before, after = place(ring(5)), convert(topology).owners
    renamed = {node_id(1): node_id(7)}
    assert after == tuple(tuple(renamed.get(owner, owner) for owner in row) for row in before)


def test_a_topology_with_a_change_under_way_is_refused_with_a_hint() -> None:
    topology = ring(3)._replace(change=node_id(2))
    with pytest.raises(
        ConversionError, match=r"still copying its data: start .* earlier release, w"
    ):
        read_stored(stored(topology))
    assert len(convert(topology._replace(change=None)).members) == 3


def test_a_data_directory_of_either_release_is_read() -> None:
    topology = ring(3)
    assert read_stored(codec.decode(codec.encode(stored(topology)))) == convert(topology)
    assert read_stored(codec.decode(GOLDEN)) == held(EXAMPLE)


@pytest.mark.parametrize("fields", [None, [], [b"short"], [1], (b"no", b"list"), [True]])
def test_a_damaged_row_of_either_release_is_refused(fields: object) -> None:
    with pytest.raises(ValueError, match=r"must be|this release reads"):
        read_stored(fields)


@pytest.mark.parametrize(
    "fences",
    [
        7,
        [[b"a"]],
        [["a", 1]],
        [[b"a" * 200, 1]],
        [[b"a", 0]],
        [[b"a", True]],
        [[b"b", 1], [b"a", 1]],
        [[b"a", 1], [b"a", 2]],
        [[b"%03d" % it, 1] for it in range(257)],
    ],
)
def test_malformed_fences_are_refused(fences) -> None:
    with pytest.raises(ValueError, match=r"fence|bucket"):
        decode([*encode(EXAMPLE)[:-1], fences])


def test_a_fence_ends_all_ballots_and_outlives_a_recovery() -> None:
    record = EXAMPLE.fenced({b"users": 1, b"": 2})
    assert set(record.versions) == {record.epoch}
    assert record.recovered(5, record.voters).fences == ((b"", 2), (b"users", 1))


def test_a_stored_record_of_a_later_release_does_not_count_as_damage() -> None:
    """The member told its operator to move a sound data directory aside."""
    with pytest.raises(ConversionError, match=r"format 10 .* keep the directory"):
        read_stored([10, *encode(EXAMPLE)[1:]])
