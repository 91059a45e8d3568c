"""The stored parts of a counter. Their rules are tested with the coordinator's writes."""

from pathlib import Path
from random import Random

import pytest

from dynamokv.causality.vector_clock import Dot, Version
from dynamokv.records import counters
from dynamokv.records import record as records
from dynamokv.records.counters import CounterParts, FoldedShares, Share, ShareOffset, count_of
from dynamokv.records.key_kinds import COUNTERS
from dynamokv.records.keys import atomic_name, name_of, row_key
from tests.protocol.single_node import put_request
from tests.support.records import record

A, B = b"member-a", b"member-b"
SHARE = Version(Dot(A, 9), Share(3, 5000, 105).encode())
RESET = Version(Dot(B, 6), counters.encode_reset(7, {A: ShareOffset(4, 99, 100)}), False, 1)
BASE = Version(Dot(B, 7), FoldedShares(7, -2).encode())
WHOLE, ONE = record(SHARE, RESET, BASE), counters.encode_amount(1)
GOLDEN = [record(SHARE), record(RESET), record(BASE), WHOLE]


def test_golden_records_keep_their_bytes_and_counts():
    lines = (Path(__file__).parents[1] / "golden/counters-v1.txt").read_text("utf-8").splitlines()
    assert [*map(bytes.fromhex, lines[1:])] == GOLDEN
    assert [count_of(it, 5) for it in GOLDEN] == [(105, 0), None, (-2, 0), (3, 0)]
    assert CounterParts.of(WHOLE).offsets_after_reset() == {A: (9, 9 + (5000 << 20), 105)}
    assert count_of(b"", 0) is count_of(record(Version(Dot(A, 1), b"", True)), 0) is None


def test_decoded_parts_encode_to_the_same_bytes():
    parts = CounterParts.of(WHOLE)
    assert (parts.shares[SHARE].encode(), parts.bases[BASE].encode()) == (SHARE.value, BASE.value)
    assert counters.encode_reset(parts.cut, parts.offsets) == RESET.value


def test_a_part_of_another_length_or_tag_is_an_error():
    rng = Random(0)
    for part in [SHARE, RESET, BASE] * 20:
        size = rng.randint(1, 25)
        for value in part.value[:-size], part.value + rng.randbytes(size), b"\0" + part.value[1:]:
            with pytest.raises(ValueError, match="no part"):
                count_of(record(part._replace(value=value)), 0)


def test_an_owner_reports_other_parts_and_expiries_but_no_share_that_has_grown():
    grown, expiring = SHARE._replace(dot=Dot(A, 10)), SHARE._replace(expires_ms=5)
    later_reset = RESET._replace(dot=Dot(B, 8))
    assert not counters.may_change_expiry(record(SHARE, RESET), record(grown, RESET))
    for merged in WHOLE, record(expiring, RESET), record(SHARE, later_reset):
        assert counters.may_change_expiry(record(SHARE, RESET), merged)
        assert not counters.may_change_expiry(record(RESET), merged)


def test_only_an_open_and_live_share_is_raised_in_place():
    assert count_of(counters.with_raised_share(WHOLE, A, 10, ONE, 0), 0) == (4, 0)
    assert not counters.with_raised_share(WHOLE, B, 10, ONE, 0)
    assert not counters.with_raised_share(WHOLE, A, 9 + (5000 << 20), ONE, 0)
    assert not counters.with_raised_share(record(SHARE._replace(expires_ms=5)), A, 10, ONE, 5)


def test_a_replica_skips_the_merge_only_for_a_valid_successor():
    raised = counters.with_raised_share(WHOLE, A, 10, ONE, 0)
    assert records.time_over(raised, WHOLE, B) == 10
    assert not records.time_over(raised, WHOLE, A)
    assert not records.time_over(WHOLE, raised, B)
    for at in range(len(records.head_of(raised))):
        damaged = raised[:at] + bytes([raised[at] ^ 1]) + raised[at + 1 :]
        assert not records.time_over(damaged, WHOLE, B)


def test_rows_requests_and_long_records_are_recognised():
    names = (
        name_of(b"b", COUNTERS + b"k"),
        name_of(COUNTERS, b"k"),
        atomic_name(b"", b"k" * 128 + COUNTERS),
    )
    assert [counters.is_counter_row(row_key(0, it)) for it in names] == [True, False, False]
    puts = [put_request(contexts=it) for it in ([b"+"], [b""], [])]
    assert [*map(counters.is_change, puts)] == [True, False, False]
    assert not counters.is_long(WHOLE)
    assert counters.is_long(record(*[SHARE._replace(dot=Dot(A, it)) for it in range(1, 8)]))
