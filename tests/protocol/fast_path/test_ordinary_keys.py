"""Usual requests take a fast path, on which nothing differs but what it costs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from random import Random
from typing import Any, Final

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import LOCAL, Effect
from dynamokv.protocol.fast_path.get import FastGet
from dynamokv.protocol.fast_path.put import FastPut
from dynamokv.records import record as records
from dynamokv.records.keys import name_of, partition_of
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.protocol.single_node import ELSE, NOW, SingleNode, get_request, of, put_request, record

NAMES: Final = [name_of(b"", b"%d" % number) for number in range(3)]
ELSEWHERE: Final = record((ELSE, NOW, b"written elsewhere"))
LEVELS: Final = (*[Consistency.QUORUM] * 6, 2, Consistency.ONE, Consistency.ALL)
STEPS: Final = 120
CLIENT: Final = bytes(5)
"""A client, as a member knows it: by its route."""


class Twins:
    """Two members in the same state, of which one always takes the general path."""

    QUESTIONS = (m.Replicate, m.Fetch)
    names = NAMES

    def __init__(self, seed: int) -> None:
        self.random = random = Random(seed)
        count, n = random.choice(((3, 3), (3, 3), (4, 3), (2, 2), (5, 5)))
        settings: dict[str, Any] = {
            "in_flight_max": random.choice((3, 1024)),
            "credit_messages": random.choice((4, 99)),
            "read_lease": 0.5,
            "one_round_trip": False,  # it has other messages; see test_roles.py
        }
        self.fast, self.general = (
            SingleNode(count, n=n, fast_path=fast, **settings) for fast in (True, False)
        )
        for lone in (self.fast, self.general):
            lone.state.peers.slow.clear()
        self.questions: list[tuple[bytes, Any]] = []
        self.tickets = 0
        self.usual: Counter[type[Any]] = Counter()

    def do(self, action: Callable[[SingleNode], list[Effect]]) -> None:
        """Both do it, with the same effects."""
        effects = action(self.fast)
        assert effects == action(self.general)
        for one in of(e.Send, effects):
            if isinstance(one.message, self.QUESTIONS):
                self.questions.append((one.peer, one.message))
        assert phase_of(self.fast) == phase_of(self.general)
        self.usual.update(type(one) for one in self.fast.node.pending.operations.values())

    # --- what may happen --------------------------------------------------------------------------

    def ask(self, request: Any) -> None:
        asker = self.random.choice((LOCAL, LOCAL, CLIENT, self.fast.peers[0]))
        if asker == LOCAL:
            self.do(lambda lone: lone.step(e.Request(self.tickets, request)))
            return
        epoch = self.random.choice((0, *[self.fast.state.ring.epoch] * 9))
        request = request._replace(id=self.tickets, version=epoch)
        self.do(lambda lone: lone.receive(asker, request))

    def some_names(self):
        return self.random.sample(self.names, self.random.choice((1, 1, 2, 3)))

    def put(self) -> None:
        self.tickets += 1
        fields: dict[str, Any] = {
            "names": self.some_names(),
            "level": self.random.choice(LEVELS),
            "ttl_ms": self.random.choice((0, 0, 700)),
            "delete": self.random.random() < 0.2,
            "budget_ms": self.random.choice((50, 5000)),
        }
        fields["values"] = [b"" if fields["delete"] else b"%d" % self.tickets] * len(
            fields["names"]
        )
        if self.random.random() < 0.4:
            fields["contexts"] = [*map(self.some_context, fields["names"])]
        self.ask(put_request(**fields))

    def some_context(self, name):
        state = self.fast.state
        held = state.store.peek(state.ring.locate(name)[0]) or b""
        return self.fast.token(self.random.choice((held, held, b"", ELSEWHERE)), name)

    def get(self) -> None:
        self.tickets += 1
        names, level = self.some_names(), self.random.choice(LEVELS)
        sealed = self.random.random() < 0.5
        self.ask(get_request(*names, level=level, sealed=sealed))

    def answer(self) -> None:
        if self.questions:
            at = self.random.randrange(len(self.questions))
            peer, asked = self.questions[at]
            if self.random.random() < 0.9:
                del self.questions[at]
            if self.random.random() < 0.05:
                peer = self.random.choice(self.fast.peers)
            message = self._answer_to(asked)
            self.do(lambda lone: lone.receive(peer, message))

    def _answer_to(self, asked: Any) -> Any:
        chance = self.random.random()
        if chance < 0.05:
            return m.Refused(asked.id, m.RefusedReason.STORAGE, "no")
        usual = chance < 0.8
        if type(asked) is m.Fetch:
            return (
                m.DigestMatch(asked.id)
                if usual
                else m.Fetched(asked.id, [ELSEWHERE] * len(asked.keys))
            )
        if usual:
            return m.Replicated(asked.id)
        return m.Siblings(asked.id, [records.context_bytes(ELSEWHERE)] * len(asked.keys))

    def disk(self) -> None:
        self.do(lambda lone: lone.durable())

    def full_disk(self) -> None:
        self.do(lambda lone: lone.durable(failing="full"))

    def wait(self) -> None:
        seconds = self.random.choice((0.001, 0.02, 0.05, 1.0, 6.0))
        self.do(lambda lone: lone.after(seconds))

    def link(self) -> None:
        peer = self.random.choice(self.fast.peers)
        event = self.random.choice((e.PeerDown, e.PeerUp, e.PeerUp))(peer)
        self.do(lambda lone: lone.step(event))

    def forget(self) -> None:
        ticket = self.random.randint(1, self.tickets + 1)
        self.do(lambda lone: lone.step(e.Forget(ticket)))

    def horizon(self) -> None:
        partition = partition_of(self.fast.state.ring.locate(self.random.choice(self.names))[0])
        for lone in (self.fast, self.general):
            lone.state.horizons.adopt(partition, NOW)

    def damage(self) -> None:
        key = self.fast.state.ring.locate(self.random.choice(self.names))[0]
        for lone in (self.fast, self.general):
            lone.store.disk.damaged ^= {key}


def phase_of(lone: SingleNode) -> tuple[Any, ...]:
    """What later decisions depend on."""
    state, pending = lone.state, lone.node.pending
    load = state.load
    assert state.deadlines.idle_until <= lone.node.next_deadline(), (
        "the runtime would miss a deadline"
    )
    return (
        *(state.counters, load.figures(), load.counters(), load.admission.requests),
        *([load.credit.outstanding(peer) for peer in lone.peers], load.credit.short),
        *(
            list(pending.operations),
            pending.by_ticket,
            pending.state.requests.last_id,
            lone.node.next_deadline(),
        ),
        *(state.hybrid.last, state.dots.actor, lone.store.rows),
    )


@pytest.mark.parametrize("seed", range(60))
@pytest.mark.slow
def test_both_ways_do_the_same(seed: int) -> None:
    twins = Twins(seed)
    often = (twins.put, twins.get, twins.answer, twins.answer, twins.answer, twins.disk, twins.disk)
    seldom = (
        *(twins.wait, twins.link, twins.forget, twins.damage, twins.full_disk, twins.horizon),
    )
    for _ in range(STEPS):
        choices = often if twins.random.random() < 0.93 else seldom
        twins.random.choice(choices)()


def test_it_is_taken() -> None:
    twins = Twins(0)
    for _ in range(STEPS):
        twins.random.choice((twins.put, twins.get, twins.answer, twins.answer, twins.disk))()
    assert twins.usual[FastGet] > STEPS / 4
    assert twins.usual[FastPut] > STEPS / 4


def test_a_deadline_on_the_fast_path_ends_the_idle_time() -> None:
    """Otherwise the runtime leaves its timer as it is, and the call outlasts its timeout."""
    for request, kind in ((get_request, FastGet), (put_request, FastPut)):
        lone = SingleNode(fast_path=True)
        lone.state.peers.slow.clear()
        lone.state.peers.returned.clear()
        lone.state.deadlines.idle_until = lone.state.clock.monotonic() + 1
        lone.node.request(1, request(budget_ms=500))
        [operation] = lone.node.pending.operations.values()
        assert type(operation) is kind
        assert lone.state.deadlines.idle_until == operation.turn


@pytest.mark.parametrize("sloppy", [False, True])
def test_only_a_put_that_takes_fallbacks_has_a_timer_for_them(sloppy: bool) -> None:
    """A strict put at a sloppy level woke its member for nothing, unlike on the general path."""
    lone = SingleNode(fast_path=True)
    lone.state.peers.slow.clear()
    lone.state.peers.returned.clear()
    lone.put(level=Consistency.SLOPPY_QUORUM, sloppy=sloppy, budget_ms=5_000)
    [put] = lone.node.pending.operations.values()
    assert type(put) is FastPut
    assert (put.turn < put.deadline) == sloppy


def test_a_put_with_a_context_is_fast_unless_it_is_refused():
    lone = SingleNode()
    lone.state.peers.slow.clear()
    lone.put(contexts=[lone.token(ELSEWHERE)])
    assert [*map(type, lone.node.pending.operations.values())] == [FastPut]
    (refused,) = of(e.Reply, lone.put(contexts=[b"forged"], ticket=2))
    assert refused.message.errors == [m.PutError.CONTEXT]
    assert lone.state.counters["contexts_refused"] == 1
