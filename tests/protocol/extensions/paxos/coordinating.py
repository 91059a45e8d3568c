"""The coordinator of an atomic key, whose peers are played by hand."""

from __future__ import annotations

from typing import Any

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect
from dynamokv.records.keys import atomic_name, partition_of
from dynamokv.records.registers import Register, latest
from dynamokv.types import Actor
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import Accept, Action, AtomicDone, AtomicRequest, Prepare
from tests.protocol.extensions.paxos.requests import write
from tests.protocol.single_node import ELSE, NOW, SingleNode, record, reply, sent

OTHER = Actor(b"another1")


class Coordinator(SingleNode):
    """The first owner of a key.

    Attributes:
        name, key: of the key.
    """

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        names = (atomic_name(b"", b"%d" % number) for number in range(99))
        self.name_ = next(it for it in names if self.owners_of(it)[0] == self.me)
        self.key = self.state.ring.locate(self.name_)[0]

    def owners_of(self, name: bytes) -> tuple[bytes, ...]:
        return self.state.ring.owners[partition_of(self.state.ring.locate(name)[0])]

    def ask(self, request: AtomicRequest) -> list[Effect]:
        """The application asks. This node has tried in vain to read by itself."""
        again = request.again or request.action == Action.READ
        return self.step(e.Request(1, request._replace(names=[self.name_], again=again)))

    def prepare(self) -> Prepare:
        """The prepare that is under way."""
        return next(iter(sent(Prepare, self.last).values()))

    def agree(self, id: int, peer: int = 0) -> list[Effect]:
        return self.receive(self.peers[peer], m.DigestMatch(id))

    def accept(self, id: int, peer: int = 0) -> list[Effect]:
        return self.receive(self.peers[peer], m.Replicated(id))

    def put(self, request: AtomicRequest | None = None) -> AtomicDone:  # type: ignore[override]
        """A write that all accept."""
        prepares = sent(Prepare, self.ask(request or write()))
        proposed = self.last
        if prepares:
            self.durable()
            proposed = self.agree(next(iter(prepares.values())).id)
        proposal = sent(Accept, proposed)[self.peers[0]]
        self.durable()
        done = reply(self.accept(proposal.id))
        assert isinstance(done, AtomicDone)
        return done

    def held(self) -> Register:
        found = latest(self.store.newest(self.key) or b"")
        assert found is not None
        return found


def elsewhere(
    ballot: bytes, content: bytes, time: int = NOW, register: Register | None = None
) -> bytes:
    """A record that another coordinator has made."""
    register = register or Register(ballot, time, 0, 0, b"", content)
    return record((ELSE, time, register.encode()))


def prepare_in(effects: list[Effect]) -> Prepare:
    """The prepare that the other owners get."""
    first, *others = sent(Prepare, effects).values()
    assert all(other == first for other in others)
    return first


def done_in(effects: list[Effect]) -> AtomicDone:
    done = reply(effects)
    assert isinstance(done, AtomicDone)
    return done
