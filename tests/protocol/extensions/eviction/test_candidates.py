"""What may be removed from a row."""

import pytest

from dynamokv.causality.vector_clock import Dot, KeyState, Version
from dynamokv.protocol.extensions.eviction.candidates import SMALL_BYTES, candidate_of
from dynamokv.records import record as records
from dynamokv.records.evictable import HEAD, HEADER, VALUE
from dynamokv.records.keys import LEASE_BUCKET, atomic_name, name_of, row_key
from dynamokv.records.registers import Register
from dynamokv.records.set_values import SET_HEADER
from dynamokv.wire.messages.atomic import BALLOT_BYTES, integer

LARGE = bytes(SMALL_BYTES)
ROW, ATOMIC_ROW = row_key(0, name_of(b"", b"key")), row_key(0, atomic_name(b"", b"key"))


def record(*siblings):
    """Each sibling is a value, or None for a tombstone, and an expiry."""
    versions = [
        Version(Dot(bytes([at]) * 8, 1), value or b"", value is None, expires_ms)
        for at, (value, expires_ms) in enumerate(siblings)
    ]
    return records.encode(KeyState(tuple(versions), dict(it.dot for it in versions)))


def register(content, expires_ms=0):
    return record(
        (Register(bytes(BALLOT_BYTES), 7, expires_ms, 0, b"", content).encode(), expires_ms)
    )


@pytest.mark.parametrize(
    ("row", "held", "expected"),
    [
        (ROW, record((HEADER, 0)), (True, 0)),
        (ROW, record((HEADER, 5), (HEADER, 9), (None, 0)), (True, 9)),
        (ROW, record((HEADER, 5), (HEADER, 0)), (True, 0)),
        (ROW, record((HEADER, 5), (LARGE, 9)), (False, 9)),
        (ROW, record((HEADER, 5), (LARGE, 0)), None),
        (ROW, record((LARGE + HEADER, 0)), None),
        (ROW, record((b"small", 5)), None),
        (ROW, record((None, 0)), None),
        (ROW, record((SET_HEADER + LARGE, 1)), None),
        (ATOMIC_ROW, register(VALUE), (True, 0)),
        (ATOMIC_ROW, register(HEAD, 5), (True, 5)),
        (ATOMIC_ROW, register(LARGE, 5), (False, 5)),
        (ATOMIC_ROW, register(LARGE), None),
        (ATOMIC_ROW, register(integer(3), 5), None),
        (ATOMIC_ROW, register(b""), None),
        (ATOMIC_ROW, record((b"no register", 0)), None),
        (row_key(0, atomic_name(LEASE_BUCKET.encode(), b"key")), register(LARGE, 5), None),
    ],
    ids=lambda _: "",
)
def test_a_candidate_is_marked_or_expires(row, held, expected):
    found = candidate_of(row, held)
    assert (found and (found.is_marked, found.expires_ms)) == expected
