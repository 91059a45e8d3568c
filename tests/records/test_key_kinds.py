"""The keys of items and counters: their bytes, and what of them is hashed."""

from random import Random

import pytest

from dynamokv.records import key_kinds as kinds
from dynamokv.records.key_kinds import COUNTERS, SEPARATOR, KeyKind
from dynamokv.records.keys import name_of


def test_the_stored_bytes_never_change():
    item = name_of(b"b", kinds.item_key(b"p", b"s"))
    assert item.hex() == "0162ff70f89d3be671c0a473"
    assert kinds.hashed_part(item).hex() == "0162ff70"
    assert COUNTERS.hex() == "fef89d3be671c0a4"


@pytest.mark.parametrize(
    "key", [b"k", b"\xff", b"\xfe", b"\xff" + SEPARATOR[:-1], b"k" + SEPARATOR + b"s", SEPARATOR]
)
@pytest.mark.parametrize("bucket", [b"", b"b", kinds.item_key(b"p")])
def test_any_other_key_keeps_its_place(bucket, key):
    name = name_of(bucket, key)
    assert kinds.kind_of(name) is KeyKind.ORDINARY
    assert (kinds.hashed_part(name), kinds.own_key(name)) == (name, key)


def test_a_counter_is_hashed_whole():
    name = name_of(b"b", COUNTERS + b"\xffk")
    assert kinds.kind_of(name) is KeyKind.COUNTER
    assert (kinds.hashed_part(name), kinds.own_key(name)) == (name, b"\xffk")


def test_pieces_of_the_separator_do_not_move_the_end_of_a_partition_key():
    random = Random(1)
    pieces = [b"\xff", b"a", *(it for n in range(1, 7) for it in (SEPARATOR[:n], SEPARATOR[n:]))]
    keys = [b"".join(random.choices(pieces, k=random.randint(1, 3))) for _ in range(2000)]
    keys = [key for key in keys if SEPARATOR not in key]
    assert len(keys) > 1000
    for partition_key, sort_key in zip(keys, reversed(keys), strict=True):
        name = name_of(b"b", kinds.item_key(partition_key, sort_key))
        assert kinds.kind_of(name) is KeyKind.ITEM
        assert kinds.split_item(name) == (partition_key, sort_key)
        assert kinds.own_key(name) == sort_key
        assert kinds.hashed_part(name) == name_of(b"b", b"\xff" + partition_key)
