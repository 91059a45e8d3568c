"""The table of a connection's states decides the races between opening and closing."""

import pytest

from dynamokv.api.plumbing.sessions.lifecycle import ConnectionState, Life
from dynamokv.errors import ClosedError, JoinError


@pytest.mark.parametrize("late", [Life.JOINING, Life.OPEN, Life.FAILED])
def test_an_attempt_that_ends_after_close_leaves_it_closed(late):
    state = ConnectionState()
    for life in Life.OPENING, Life.CLOSED, late:
        state.enter(life)
    assert state.life is Life.CLOSED
    with pytest.raises(ClosedError):
        state.wait(0)


@pytest.mark.asyncio
async def test_close_keeps_the_reason_of_a_failure():
    async def attempt():
        raise JoinError("refused")

    state = ConnectionState()
    state.begin(attempt, None)
    with pytest.raises(JoinError):
        await state.wait_async()
    state.enter(Life.CLOSED)
    with pytest.raises(JoinError):
        state.wait(0)
