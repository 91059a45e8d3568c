"""Applications that list all keys while others write them, and the rule that holds for them: a key
that stood still is shown once.

Knows: requests, pages, the history of each key. Must not know: faults.

Rules:
    - Each page is asked for by another process than the last, because a position is one everywhere.
    - A page that fails is asked for again: it has no effects.
    - A key stood still if all its writes were at their quorum when the listing began, and none was
      made until its end. It has to be shown if its values neither expire nor were evicted.
    - Some pages are asked for as a backup does: a partition whose confirmed fingerprint is that of
      an earlier page is not read, and the keys of that page count as shown.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from random import Random
from typing import TYPE_CHECKING, Final

from dynamokv.records import record as records
from dynamokv.records.keys import partition_of, partition_range
from dynamokv.wire import messages as m
from dynamokv.wire.messages import Message
from dynamokv.wire.messages.pages import Content
from tests.simulation.campaign.application import Application
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.key_history import KeyHistory
from tests.simulation.campaign.workload import Workload

if TYPE_CHECKING:
    from tests.simulation.campaign.process_manager import ProcessManager

LISTINGS_PER_REQUEST: Final = 0.05
"""Listings for each request of the other users."""

WIDTHS: Final = (1, 3, 8, 64)
"""Partitions of a page."""

CONTENTS: Final = (None, None, Content.HEADS, Content.RECORDS, *[Content.FINGERPRINTS] * 2)
"""What a page asks for; None is a plain scan."""

AGAIN_SECONDS: Final = 0.05


class Listings(Application):
    """All of one run."""

    name = "listings"
    users = 1
    evidence = "pages listed"

    def begin(self) -> None:
        for number in range(self.count):
            Lister(self.world, number).rest()


class Lister:
    """One application.

    Attributes:
        still: rows that have to be shown, each with the number of its writes.
        shown: how often each row was shown with a value.
        known: the rows with a value that a whole partition had, by its number and fingerprint.
    """

    def __init__(self, world: ProcessManager, number: int) -> None:
        self.world = world
        self.workload: Workload = world.workload
        self.random = Random(f"{world.plan.seed} lister {number}")
        self.still: dict[bytes, int] = {}
        self.shown: Counter[bytes] = Counter()
        self.known: dict[tuple[int, bytes], list[bytes]] = {}
        self._start = b""
        self._turn = 0

    def rest(self) -> None:
        """Begin again after a while."""
        pause = 1 / (LISTINGS_PER_REQUEST * self.world.plan.operations_per_second)
        self._later(pause * self.random.uniform(0.2, 1.8), self._begin)

    def _later(self, seconds: float, action: Callable[[], None]) -> None:
        """Do this then, unless something else is done before."""
        self._turn += 1
        turn = self._turn
        self.world.during_chaos(seconds, lambda: action() if self._turn == turn else None)

    def _begin(self) -> None:
        keys = self.workload.history.keys
        self.still = {key: len(it.minted) for key, it in keys.items() if _lasts(it)}
        self.shown.clear()
        self._start = partition_range(0)[0]
        self._ask()

    def _ask(self) -> None:
        users = self.world.callers()
        # An answer is lost with the process that waits for it.
        self._later(2 * self.world.plan.budget_ms / 1_000, self._ask)
        if not users:
            return
        until = min(
            partition_of(self._start) + self.random.choice(WIDTHS), self.world.plan.partitions
        )
        turn, user = self._turn, self.random.choice(users)
        budget_ms = self.world.plan.budget_ms
        request: Message = m.Scan(0, 0, budget_ms, False, self._start, until, b"")
        if content := self.random.choice(CONTENTS):
            request = m.ReadPage(0, 0, budget_ms, self._start, until, b"", int(content))

        def done(reply: Message) -> None:
            if self._turn == turn:
                is_page = isinstance(reply, m.Scanned | m.Page)
                self.world.happened["pages listed by workers"] += is_page and user.host is not None
                self._on_page(reply)

        self.workload.ask(user, request, done, self.random)

    def _on_page(self, reply: Message) -> None:
        if not isinstance(reply, m.Scanned | m.Page):
            self._later(AGAIN_SECONDS, self._ask)
            return
        self.world.happened[Listings.evidence] += 1
        if type(reply) is m.Page and reply.content == Content.FINGERPRINTS:
            self._skip(reply.fingerprints)
        else:
            self._take(reply)
        if partition_of(self._start) < self.world.plan.partitions:
            self._later(0, self._ask)
            return
        self._check()
        self.rest()

    def _skip(self, fingerprints: list[bytes]) -> None:
        for partition, fingerprint in enumerate(fingerprints, partition_of(self._start)):
            first, end = partition_range(partition)
            if (partition, fingerprint) not in self.known or self._start != first:
                return
            self.shown.update(self.known[partition, fingerprint])
            self._start = end
            self.workload.happened["partitions that a listing skipped"] += 1

    def _take(self, page: m.Scanned | m.Page) -> None:
        pairs = zip(page.keys, page.records, strict=True)
        keys = [key for key, record in pairs if records.live_values(record, 0)]
        fingerprints = page.fingerprints if type(page) is m.Page else []
        for partition, fingerprint in enumerate(fingerprints, partition_of(self._start)):
            first, end = partition_range(partition)
            if fingerprint and self._start <= first and end <= page.following:
                own = [key for key in keys if partition_of(key) == partition]
                if self.known.setdefault((partition, fingerprint), own) != own:
                    key = min({*own} ^ {*self.known[partition, fingerprint]})
                    text = "it is in only one of two pages with the same fingerprint"
                    self.workload.history.report(Rule.QUORUM, key, text)
        self.shown.update(keys)
        self._start = page.following

    def _check(self) -> None:
        history = self.workload.history
        durable = self.world.plan.durable
        for key, writes in self.still.items():
            times = self.shown[key]
            may_be_gone = not durable or history.of(key).evicted
            if len(history.of(key).minted) == writes and (times > 1 or not (times or may_be_gone)):
                text = f"it stood still, and a listing showed it {times} times"
                history.report(Rule.QUORUM, key, text)
            self.workload.happened["keys that stood still"] += 1
        self.workload.happened["listings"] += 1


def _lasts(history: KeyHistory) -> bool:
    """Whether every quorum read shows a value of this key until its next write."""
    seen = everything = 0
    for minted in history.minted:
        seen |= minted.saw
        everything |= minted.bit
    left = [minted.version for minted in history.minted if not minted.bit & seen]
    lasting = all(not version.tombstone and not version.expires_ms for version in left)
    return bool(left) and lasting and history.quorum & everything == everything
