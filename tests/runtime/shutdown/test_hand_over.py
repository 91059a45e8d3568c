"""Which hand-over a process asks its member for."""

import asyncio
from types import SimpleNamespace

import pytest

from dynamokv.errors import ChangeRefused
from dynamokv.runtime.shutdown import hand_over
from dynamokv.wire.messages import Management


@pytest.mark.parametrize("stops", [False, True])
def test_a_guess_that_has_come_true_is_no_reason_to_give_up(stops, monkeypatch):
    """A scale-in came while workers were recycled. Its hosts did not wait for the one that stayed,
    as if they might stay themselves, and took a partition's majority with them."""
    asked = []

    async def manage(runtime, action, *_):
        asked.append(action)
        if action is Management.HAND_OVER_ON_GUESS:
            raise ChangeRefused("no other member is up and stays")

    monkeypatch.setattr(hand_over, "manage", manage)
    monkeypatch.setattr(hand_over, "is_needed", lambda *_, **__: True)
    runtime = SimpleNamespace(node_id=b"id")
    call = hand_over.hand_over(runtime, permanently=True, is_guess=lambda: not (stops and asked))
    assert asyncio.run(call) is stops
    assert asked == [Management.HAND_OVER_ON_GUESS, Management.HAND_OVER][: 1 + stops]
