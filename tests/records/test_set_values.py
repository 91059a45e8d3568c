"""A member tells a removal from a set by its bytes."""

from dynamokv.api.sets import stored
from dynamokv.causality.add_wins_set import SetState
from dynamokv.causality.vector_clock import Dot, KeyState, Version
from dynamokv.limits import ROW_HEAD_BYTES
from dynamokv.records import record as records
from dynamokv.records.set_values import (
    SET_HEADER,
    SHAPE,
    SMALL_SHAPE,
    has_set,
    is_removal,
    without_sets,
)


def test_only_a_set_without_a_new_add_is_a_removal():
    added = stored.encode(SetState({}, {}, []).adding(b"\n" * stored.ID_BYTES, [b"a", b"b"]))
    read = stored.decode(Version(Dot(bytes(8), 5), added))
    assert is_removal(stored.encode(read.without({b"a"})))
    assert is_removal(stored.encode(read.without({b"a", b"b"})))
    assert not is_removal(added)
    assert not is_removal(stored.encode(read.adding(bytes(stored.ID_BYTES), [b"c"])))
    assert not is_removal(b"an ordinary value")


def record_of(*values, expires_ms=0):
    versions = [
        Version(Dot(bytes([at]) * 8, 5), it, False, expires_ms) for at, it in enumerate(values, 1)
    ]
    return records.encode(KeyState(tuple(versions), dict(it.dot for it in versions)))


def test_a_record_has_a_set_until_that_expires():
    record = record_of(b"", b"an ordinary value", SET_HEADER, expires_ms=10)
    assert (has_set(record, 9), has_set(record, 10)) == (True, False)
    assert not has_set(record_of(b"", SET_HEADER[:4], SET_HEADER[4:]), 9)


def test_the_head_of_a_small_shape_shows_the_header():
    context = {bytes([at]) * 8: 5 for at in range(1, SMALL_SHAPE[-1] + 1)}
    record = records.encode(records.decode(record_of(SET_HEADER))._replace(context=context))
    assert record[SHAPE] == SMALL_SHAPE
    assert SET_HEADER in record[:ROW_HEAD_BYTES]


def test_an_ordinary_read_skips_only_sets_beside_a_value():
    assert records.live_values(without_sets(record_of(b"a", SET_HEADER), 1), 1) == [b"a"]
    for record in (record_of(b"a", b"b"), record_of(SET_HEADER, SET_HEADER)):
        assert without_sets(record, 1) is record
