"""Play the year, and compare the sizes at its end with those of its first tenth."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Final
from unittest.mock import patch

from tests.simulation.year.site import Site
from tests.simulation.year.sizes import MessageSizes, Sizes, largest, row_sizes, table_sizes

CONTEXT_BYTES_MAX: Final = 200

NOISE_BYTES: Final = 256
"""Anything may have this size. A table that is usually empty holds an entry now and then, and an
object that two tables share counts for either."""

SMALL_BOUNDS: Final = {
    "protocol.extensions.paxos.dispatch.SEEN_MAX": 8,
    "protocol.extensions.leases.borrower.demand.KEYS_MAX": 8,
    "protocol.extensions.leases.holder.settled.UNSETTLED_MAX": 64,
    "protocol.extensions.leases.holder.comparison.UNSETTLED_MAX": 64,
    "api.channels.subscribed.PUBLISHERS_MAX": 8,
}
"""Tables of the latest requests, reads, writes and publishers. The traffic here is far thinner
than a real site's, so with their real bounds they would still be filling at the end."""

CALM_ROUNDS: Final = 30
"""Rounds of traffic without a fault before the last sizes are taken, so that repairs have ended."""

SAMPLES: Final = 5
"""Of the tables during the first events. Rows are cheap, and are measured after each."""


@dataclass(frozen=True)
class Year:
    """The sizes during the first events, and at the end. ``context_bytes`` is of a busy key."""

    early: Sizes
    late: Sizes
    context_bytes: int
    happened: Counter[str]

    @property
    def grown(self) -> list[str]:
        """The kinds that have more than doubled."""
        early = self.early
        return sorted(it for it in self.late if self.late[it] > max(2 * early[it], NOISE_BYTES))


# This cache takes years of connections to fill. A small one shows that it keeps to its limit.
@patch("dynamokv.wire.previous_release.CONNECTIONS_MAX", 8)
def play(seed: int = 0, events: int = 1000, first: int = 100) -> Year:
    """Sizes rise and fall between two collections, so the early size of each kind is its largest
    during the ``first`` events. The late size of a message is its largest during as many at the
    end."""
    with ExitStack() as patches:
        for name, bound in SMALL_BOUNDS.items():
            patches.enter_context(patch(f"dynamokv.{name}", bound))
        site, early = Site(seed), Sizes()
        with _watched(site) as messages:
            for left in reversed(range(first)):
                site.live_through_event()
                early |= _rows(site)
                if left % max(1, first // SAMPLES) == 0:
                    early |= _tables(site)
            site.serve(CALM_ROUNDS)
        early |= messages | _rows(site) | _tables(site)
        for _ in range(events - 2 * first):
            site.live_through_event()
        with _watched(site) as messages:
            for _ in range(first):
                site.live_through_event()
            site.serve(CALM_ROUNDS)
        late = messages | _rows(site) | _tables(site)
        context = site.client.read("busy", consistency="ALL").context
    return Year(early, late, len(context), site.happened)


@contextmanager
def _watched(site: Site) -> Iterator[Sizes]:
    site.cluster.watchers.append(messages := MessageSizes())
    yield messages.sizes
    site.cluster.watchers.remove(messages)


def _rows(site: Site) -> Sizes:
    return largest(row_sizes(member.session.process) for member in site.members)


def _tables(site: Site) -> Sizes:
    """Of the two processes that have lived through everything."""
    return largest(table_sizes(it.session.process) for it in (site.members[0], site.client))
