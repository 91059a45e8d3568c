"""Keeps counters and ordered items from clients that would take them for ordinary keys.

Clients up to 0.5.0 would list, count and clear them with their bucket, and export them in a form
that cannot be imported. Their requests look like those of later clients, so the member has to know
each client's feature level. The coordinator of a listing or a backup (``scan.py``) passes each
finished *page* of rows to ``deliver``. ``Scan`` asks for a page of keys, and ``ReadPage`` for one
of a backup or an export. A ``Refresh`` tells a client that there is a later topology.

Rules:
    - For such a client, a bucket's listing has only ordinary keys. A page of a backup or an export
      fails at a counter or an item, because leaving it out would lose it unnoticed.
    - A listing of all buckets stays whole. It serves to find their names, and clients up to 0.3.0
      make their backups from it while they do not know the member's level.
    - A client names its level only when it asks for the topology. So a page with such keys waits
      while the member prompts that request, by a ``Refresh``: all releases answer it. This happens
      once for a connection, and never in a ring without such keys.
    - Up to 0.6.0, a client then ignores each ``Refresh`` of no higher epoch, until its next upkeep.
      So the prompt's epoch grows with the time, and it is repeated if the topology changes just
      then. Otherwise the client's requests would wait for a topology that it never asks for.
"""

from __future__ import annotations

from itertools import compress
from math import inf
from typing import Final, TypeAlias

from dynamokv import limits
from dynamokv.protocol.base.effects import LOCAL, Effect, Origin, Send, answer
from dynamokv.protocol.base.mechanism import Mechanism
from dynamokv.protocol.node_state import NodeState
from dynamokv.records.key_kinds import SEPARATOR, KeyKind, kind_of
from dynamokv.records.keys import ROW_PREFIX_BYTES
from dynamokv.records.record import live_values
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages import Failed, FailedCode, Page, ReadPage, Refresh, Scan, Scanned
from dynamokv.wire.messages.features import ASKS_FEATURES, Feature

PageRequest: TypeAlias = Scan | ReadPage
PageReply: TypeAlias = Scanned | Page

LEVELS_MAX: Final = 4096
"""Connections whose levels are kept. A member is not told when one ends, so the oldest goes."""

PROMPT_SECONDS: Final = 0.05
"""Pause between two prompts. The client may have ignored one, after that of another member."""

IGNORING_SECONDS: Final = 3 * limits.UPKEEP_SECONDS
"""How long a client may ignore a ``Refresh`` after a prompt, with a margin for a late upkeep."""

_TOO_OLD: Final = (
    "the ring has counters or ordered items, which this release of dynamokv cannot copy: make the "
    "backup or the export with 0.6 or later"
)


def page_for(
    level: int, request: PageRequest, reply: PageReply, wall_ms: int
) -> PageReply | Failed:
    """A page as a client or a worker of this feature level may see it."""
    if level >= Feature.KEY_KINDS or not _depends_on_level(request, reply):
        return reply
    ordinary = [kind_of(key[ROW_PREFIX_BYTES:]) is KeyKind.ORDINARY for key in reply.keys]
    hidden = compress(reply.records, [not it for it in ordinary])
    if type(request) is ReadPage and any(live_values(it, wall_ms) for it in hidden):
        return Failed.because(reply.id, FailedCode.UNSUPPORTED, _TOO_OLD)
    keys = [*compress(reply.keys, ordinary)]
    records = [*compress(reply.records, ordinary)]
    return reply._replace(keys=keys, records=records)


def _depends_on_level(request: PageRequest, reply: PageReply) -> bool:
    """Whether the page may have counters or items: their keys contain ``SEPARATOR``."""
    lists_buckets = type(request) is Scan and not request.prefix
    return not lists_buckets and SEPARATOR in b"".join(reply.keys)


class _HeldPage(NamedTuple):
    """A page that waits for the level of its client."""

    client: bytes
    request: PageRequest
    reply: PageReply
    until: float


class OlderClients(Mechanism):
    """Hands out the finished pages of one member. Its length is the number of those that wait."""

    def __init__(self, state: NodeState) -> None:
        self._state = state
        self._levels: dict[bytes, int] = {}  # by client, once it has named its level
        self._held: list[_HeldPage] = []
        self._ignores_until: dict[bytes, float] = {}  # by client, how long it ignores a Refresh
        self._to_prompt: list[bytes] = []  # those of them that have yet to hear of a new topology

    def __len__(self) -> int:
        return len(self._held)

    def deliver(self, origin: Origin, request: PageRequest, reply: PageReply) -> list[Effect]:
        """Answer with a page, as soon as it is known what its caller may see."""
        client = origin.peer
        clock = self._state.clock
        if client == LOCAL or not _depends_on_level(request, reply):
            return [answer(origin, reply)]
        if client in self._levels:
            return [Send(client, page_for(self._levels[client], request, reply, clock.wall_ms()))]
        now = clock.monotonic()
        self._held.append(_HeldPage(client, request, reply, now + request.budget_ms / 1000))
        self.due = min(self.due, now + PROMPT_SECONDS)
        return [self._prompt(client, now)]

    def on_level(self, peer: bytes, level: int) -> list[Effect]:
        """A peer has named its feature level."""
        self._levels[peer] = level
        if len(self._levels) > LEVELS_MAX:
            del self._levels[next(iter(self._levels))]
        own = [it for it in self._held if it.client == peer]
        wall_ms = self._state.clock.wall_ms()
        self._held = [it for it in self._held if it.client != peer]
        return [Send(peer, page_for(level, it.request, it.reply, wall_ms)) for it in own]

    def on_topology_changed(self, changed: frozenset[int]) -> None:
        """Prompt the clients again that would ignore the ordinary ``Refresh`` for this topology."""
        if self._ignores_until:
            self._to_prompt = [*self._ignores_until]
            self.due = self._state.clock.monotonic()

    def tick(self, now: float) -> list[Effect]:
        if now < self.due:
            return []
        self._held = [it for it in self._held if now < it.until]
        clients = dict.fromkeys([*self._to_prompt, *(it.client for it in self._held)])
        self._to_prompt = []
        self.due = now + PROMPT_SECONDS if self._held else inf
        return [self._prompt(client, now) for client in clients]

    def upkeep(self, now: float) -> list[Effect]:
        self._ignores_until = {it: end for it, end in self._ignores_until.items() if now < end}
        return []

    def _prompt(self, client: bytes, now: float) -> Send:
        self._ignores_until[client] = now + IGNORING_SECONDS
        # A made-up epoch, above the real one and those of earlier prompts. The id ``ASKS_FEATURES``
        # belongs to no request, and tells a later release that only its level is wanted.
        epoch = self._state.ring.epoch + 1 + self._state.clock.wall_ms()
        return Send(client, Refresh(ASKS_FEATURES, epoch))
