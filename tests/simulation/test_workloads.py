"""The simulated applications do what the checkers expect: listings, batches, sessions, touches."""

from __future__ import annotations

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect, Event
from dynamokv.testing.simulation.process import Process
from dynamokv.wire import messages as m
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.run import play

FAULTS = (("loss", 1.0), ("kill", 1.0), ("partition", 1.0))
CHANGES = (("join", 2.0), ("leave", 2.0))


@pytest.mark.slow
@pytest.mark.parametrize("families", [(), FAULTS, CHANGES], ids=["peace", "faults", "changes"])
def test_an_unchanged_key_is_listed_once(families: tuple[tuple[str, float], ...]) -> None:
    plan = Plan(
        seed=3,
        members=4,
        newcomers=2,
        partitions=16,
        applications={"listings": 2},
        seconds=9.0,
        operations_per_second=30,
        families=families,
    )
    outcome = play(plan)
    assert outcome.findings == []
    assert outcome.happened["listings"] > 5
    assert outcome.happened["keys that stood still"] > 20
    assert outcome.happened["partitions that a listing skipped"] > 0


@pytest.mark.slow
def test_concurrent_calls_are_batched_and_checked_one_by_one() -> None:
    joined: list[int] = []

    def watch(process: Process, event: Event | None, effects: list[Effect]) -> None:
        if type(event) is e.Request and event.ticket < 0:
            joined.append(len(event.message.names))

    families = (("abandoned requests", 1.0), ("loss", 1.0))
    plan = Plan(
        seed=2,
        clients=1,
        applications={"gathers": 4},
        seconds=4.0,
        operations_per_second=30,
        families=families,
    )
    outcome = play(plan, watch)
    assert outcome.findings == []
    assert len(joined) > 10
    assert max(joined) > 5
    alone = play(Plan(seed=2, clients=1, seconds=4.0, operations_per_second=30, families=families))
    more = outcome.writes + outcome.reads - alone.writes - alone.reads
    assert more > sum(joined) / 2, "each call has an answer, and each answer is checked"


@pytest.mark.slow
def test_each_request_of_a_user_follows_the_last_answer_and_goes_elsewhere() -> None:
    asked: list[tuple[str, int]] = []
    healed: list[bytes] = []
    answered: set[tuple[str, int]] = set()
    contexts: list[bytes] = []

    def watch(process: Process, event: Event | None, effects: list[Effect]) -> None:
        if type(event) is e.Request and isinstance(event.message, (m.PutRequest, m.GetRequest)):
            name = event.message.names[0][1:]
            healed.extend([name] * name.startswith(b"calm"))
            if name.startswith(b"user0") and not healed:
                assert set(asked[-1:]) <= answered, "the last request is not answered yet"
                assert process.name not in dict(asked[-1:])
                asked.append((process.name, event.ticket))
                if type(event.message) is m.PutRequest:
                    contexts.extend(event.message.contexts)
        replies = (effect for effect in effects if type(effect) is e.Reply)
        answered.update((process.name, reply.ticket) for reply in replies)

    plan = Plan(
        seed=1, clients=1, applications={"sessions": 1}, hot_keys=1, cold_keys=0, seconds=3.0
    )
    outcome = play(plan, watch)
    assert outcome.findings == []
    assert len(asked) > 10
    assert contexts == []


@pytest.mark.slow
@pytest.mark.parametrize(
    "families", [(), (*FAULTS, ("clock offset", 1.0)), CHANGES], ids=["peace", "faults", "changes"]
)
def test_a_touched_value_is_not_collected(families: tuple[tuple[str, float], ...]) -> None:
    plan = Plan(
        seed=3,
        members=4,
        newcomers=2,
        applications={"touches": 2},
        tombstone_grace=0.3,
        seconds=6.0,
        operations_per_second=30,
        families=families,
    )
    outcome = play(plan)
    assert outcome.findings == []
    assert outcome.happened["touches"] > 20
