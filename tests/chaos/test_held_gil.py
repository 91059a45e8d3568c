"""The application of one of three holds the GIL: its process lives, and does not answer."""

from __future__ import annotations

import os
import time
from pathlib import Path

import pytest

import dynamokv
from tests import waiting
from tests.chaos.member import Load
from tests.chaos.ring import Member, Ring

HELD_SECONDS = 10
"""At least: it is also held until the others have been checked."""
NOTICED_SECONDS = 6.0
RETURN_SECONDS = 2.0
PAUSE_SECONDS = 0.02
"""Between the calls of each thread: they go on for as long as the GIL is held."""


def ring_of(member: Member) -> tuple[int, int]:
    """What no verdict may change: the epoch, and how much was copied from others."""
    return member.ask("status")["epoch"], member.ask("metrics")["counters"].get("filled_rows", 0)


def is_at_rest(ring: Ring) -> bool:
    """Whether all members are up, have the same epoch, and know of no change under way."""
    found = [member.ask("status") for member in ring.members]
    is_agreed = len({it["epoch"] for it in found}) == 1
    return is_agreed and not any(it["changes"] for it in found) and ring.linked()


def slow_verdicts(member: Member) -> int:
    """How often this member has found another one slow."""
    return int(member.ask("metrics")["counters"]["peers_slow"])


@pytest.mark.slow
def test_it_is_routed_around_and_soon_as_good_as_before(tmp_path: Path) -> None:
    """A held GIL is no death. No data moves, no request waits."""
    with Ring(tmp_path) as ring:
        first, held, second = ring.members
        others = [first, second]
        for number, member in enumerate(others):
            member.ask("load", f"h{number}", 1, False, pause=PAUSE_SECONDS)
            member.ask("load", f"h{number}?", 1, True, pause=PAUSE_SECONDS)
        ring.wait_acks(100)
        waiting.until(lambda: is_at_rest(ring), "the ring has finished its start")
        # On a busy machine, members are rightly found slow while they start.
        before, slow_before = [ring_of(member) for member in ring.members], slow_verdicts(held)
        pipe = tmp_path / "pipe"
        os.mkfifo(pipe)
        holding, began = held.send("hold_gil_until", str(pipe)), time.monotonic()
        waiting.until(
            lambda: not any(member.is_up(held) for member in others), "all notice", NOTICED_SECONDS
        )
        for member in others:
            found = member.ask("status")["members"][held.node_id]
            assert found["state"] == "slow", "its link stands"
            reasons = ("does not answer in time", "got no answer", "did not answer a probe")
            assert any(reason in found["why"] for reason in reasons), "whoever noticed first"
            member.ask("wait_for_progress")
        waiting.pass_time(max(0, began + HELD_SECONDS - time.monotonic()))
        assert holding[0].empty(), "it was held all the time"
        pipe.open("wb").close()
        held.answer(holding)
        waiting.until(ring.linked, "each member sees all others up", RETURN_SECONDS)
        for number, member in enumerate(others):
            for load in (f"h{number}", f"h{number}?"):
                found = member.ask("end_load", load)
                assert not found["errors"], found
        for member in others:
            assert member.ask("metrics")["counters"]["peers_down"] == 0
        assert slow_verdicts(held) == slow_before, "it was late itself"
        assert [ring_of(member) for member in ring.members] == before
        ring.assert_nothing_lost()


@pytest.mark.slow
def test_a_client_finds_its_way_round_it(tmp_path: Path) -> None:
    """It knows no verdicts: what it asked and got no answer to is what it goes by."""
    acked: dict[str, str] = {}
    with Ring(tmp_path) as ring, dynamokv.connect(ring.seeds) as client:
        client.put("key", "before")
        held = ring.members[2]
        pipe = tmp_path / "pipe"
        os.mkfifo(pipe)
        holding = held.send("hold_gil_until", str(pipe))
        reads = Load(client, "r?", 2, True, acked.__setitem__)
        waiting.until(lambda: reads.calls > 300, "reads go on", NOTICED_SECONDS)
        writes = Load(client, "w", 2, False, acked.__setitem__)
        waiting.until(lambda: len(acked) > 100, "writes go on", NOTICED_SECONDS)
        assert holding[0].empty(), "it was held all the time"
        found = reads.stop()
        assert not found["errors"], found
        pipe.open("wb").close()
        held.answer(holding)
        writes.stop()
        waiting.until(ring.linked, "each member sees all others up", RETURN_SECONDS)
