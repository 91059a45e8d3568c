"""The name of a part has the size of its entry."""

import pytest

from dynamokv.records.keys import atomic_name
from dynamokv.records.part_names import PART_BYTES, part_names, parts_beside, sized_token


def names_of(token):
    return [atomic_name(b"dynamokv.parts", key.encode()) for key in part_names(token, 2)]


def test_each_part_names_all_parts():
    first, last = names_of(sized_token(PART_BYTES + 7, bytes(range(16))))
    assert last == b"\x8edynamokv.partspart:512ed001000800070001020304050607:1"
    assert parts_beside(first) == parts_beside(last) == {first: PART_BYTES, last: 7}


@pytest.mark.parametrize("token", [bytes(16), sized_token(1 << 31, bytes(8))])
def test_an_earlier_token_and_an_impossible_size_name_none(token):
    assert parts_beside(names_of(token)[0]) == {}
