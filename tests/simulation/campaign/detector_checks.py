"""What members believe of each other, looked at in a campaign.

Knows: news, verdicts, sets of ``state``. Must not know: how a verdict comes to be.

Rules:
    - Of two updates about a member, all others keep the newer one. A member's own claim to be alive
      is never older than an earlier one, also of its earlier lives on the same store.
    - Once all is healed, each member sends requests to all others, and reports none as slow or
      down.
"""

from __future__ import annotations

from collections.abc import Callable

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect, Event
from dynamokv.protocol.membership.failure_detector.detector import FailureDetector
from dynamokv.protocol.membership.failure_detector.gossip import NEVER, Incarnation, Update
from dynamokv.protocol.membership.failure_detector.members import Peer
from dynamokv.protocol.node import MemberNode
from dynamokv.testing.simulation.process import Process
from dynamokv.types import NodeId
from dynamokv.wire.messages.probes import PROBES, ProbedState

_PROBES = frozenset(PROBES)

VERDICTS = ("peers_slow", "peers_down")
"""Counters of verdicts against members."""


class DetectorChecks:
    """A watcher of every step; ``report`` hears of news that went back. Not ``durable``: a store
    may be that of an earlier time, or run twice."""

    def __init__(self, report: Callable[[str], None], *, durable: bool) -> None:
        self._report = report
        self._durable = durable
        self._claims: dict[NodeId, Incarnation] = {}
        self._news: dict[Peer, Update] = {}
        self._own: dict[FailureDetector, Incarnation] = {}

    def watch(self, process: Process, event: Event | None, effects: list[Effect]) -> None:
        """One step."""
        if event is None and isinstance(process.core, MemberNode):
            self._begins(process, process.core.reach.detector.member_table.own)
        if type(event) is not e.Received or type(event.message) not in _PROBES:
            return
        core = process.core
        assert isinstance(core, MemberNode), "clients take no part"
        if not core.reach.speaks:
            return  # a life that is not on the disk is not gossiped
        detector = core.reach.detector
        own = detector.member_table.own.incarnation
        if own < self._own.get(detector, own):
            self._report(f"{process.name} takes back its claim to be alive")
        self._own[detector] = self._claims[process.state.node_id] = own
        for peer in detector.member_table.peers.values():
            news = peer.update
            if news is not self._news.get(peer):
                if news.rank < self._news.get(peer, news).rank:
                    self._report(f"{process.name} takes older news for newer: {news}")
                self._news[peer] = news

    def _begins(self, process: Process, own: Update) -> None:
        before = self._claims.get(own.id, NEVER)
        if self._durable and own.incarnation <= before:
            self._report(f"{process.name} begins as of {own.incarnation}, and was {before} before")


def doubts(members: list[Process]) -> list[str]:
    """Who does not believe of whom that it answers, and why."""
    found = []
    for one in members:
        for other in members:
            if one is not other and (doubt := _doubt(one, other)):
                found.append(f"{one.name} of {other.name}: {doubt}")
    return found


def _doubt(one: Process, other: Process) -> str:
    state, reach, id = one.state, one.core.reach, other.state.node_id
    if not reach.is_probing or id not in reach.detector.member_table.peers:
        return "knows no such member"
    why = reach.member_status(id).why
    if id not in state.peers.up or id in state.peers.slow:
        return why
    news = reach.detector.member_table.peers[id].update
    return "" if news.state == ProbedState.ALIVE else f"says it is {ProbedState(news.state).name}"


def verdicts_of(process: Process) -> int:
    """How many verdicts it has come to against others, so far."""
    return sum(process.state.counters[name] for name in VERDICTS)
