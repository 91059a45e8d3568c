"""The clients of a release that knows no floors read and write keys that have one."""

from itertools import count

import pytest

import dynamokv
from dynamokv.causality.vector_clock import FLOOR
from tests.support.handles import runtime_of
from tests.waiting import until

pytestmark = [
    pytest.mark.program,
    pytest.mark.parametrize("old_source", ["82914c1", "eddd5240"], indirect=True),
]


def test_an_old_client_uses_a_key_with_a_floor_and_a_sibling_below_it(old_release):
    with dynamokv.join("127.0.0.1:0", tombstone_grace=0.1) as member:
        state, numbers = runtime_of(member).state, count()
        nothing = member.read("key").context
        member.put("key", "first")
        receipts = [member.put("key", next(numbers), context=nothing)]

        def has_floor():
            state.dots.take_new_actor(regained=True)
            receipts.append(member.put("key", next(numbers), context=receipts[-1].context))
            return FLOOR in member.read("key").context

        until(has_floor, "the key has a floor")
        old = old_release.connect([member.address])
        assert old.get("key") == len(receipts) - 1
        assert "first" in member.read("key").values
        old.put("key", "last")
        assert member.read("key").values == [old.get("key")] == ["last"]
