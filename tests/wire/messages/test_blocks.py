"""Blocks of streams: what is decoded is what was encoded, or an error."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from xxhash import xxh3_64_digest

from dynamokv.records.keys import name_of, partition_range, row_key
from dynamokv.wire import codec
from dynamokv.wire.messages.blocks import Block, decode_block, encode_block

START, END = partition_range(3)
A, B, C = (row_key(3, name_of(b"", key)) for key in (b"a", b"b", b"c"))

ROWS = st.dictionaries(
    st.binary(min_size=1, max_size=8).map(lambda key: row_key(3, name_of(b"", key))),
    st.none() | st.binary(max_size=40),
).map(lambda rows: sorted(rows.items()))


@pytest.mark.slow
@given(ROWS, st.integers(0, 200))
def test_consecutive_blocks_hold_each_live_row_once(rows, size_bytes):
    start, found = START, []
    while start < END:
        block = encode_block([row for row in rows if row[0] >= start], start, END, size_bytes)
        found += zip(*decode_block(block), strict=True)
        assert block.following > start
        start = block.following
    assert found == [row for row in rows if row[1] is not None]


@pytest.mark.slow
@given(ROWS, st.data())
def test_a_torn_or_damaged_block_is_refused(rows, data):
    block = encode_block(rows, START, END, 1000)
    at = data.draw(st.integers(0, len(block.data) - 1))
    flipped = bytearray(block.data)
    flipped[at] ^= data.draw(st.integers(1, 255))
    for damaged in (block.data[:at], bytes(flipped)):
        with pytest.raises(ValueError, match="checksum"):
            decode_block(block._replace(data=damaged))


@pytest.mark.parametrize(
    "content",
    [
        7,
        [A, END, [], []],
        [START, C, [], []],
        [START, END, [A], []],
        [START, END, [A], ["text"]],
        [START, END, [B, A], [b"", b""]],
        [START, END, [A, A], [b"", b""]],
        [START, END, [START + b"no row"], [b""]],
        [START, END, [row_key(2, name_of(b"", b"a"))], [b""]],
        [START, END, [row_key(4, name_of(b"", b"a"))], [b""]],
    ],
)
def test_a_block_with_other_content_is_refused_despite_its_checksum(content):
    body = codec.encode(content)
    with pytest.raises(ValueError, match="sorted rows of its range"):
        decode_block(Block(START, END, xxh3_64_digest(body) + body))


def test_the_encoding_stays_because_other_releases_decode_it():
    body = bytes.fromhex("84 43000300 43000400 81 45 0003010061 81 4172")
    assert encode_block([(A, b"r")], START, END, 1).data == xxh3_64_digest(body) + body
