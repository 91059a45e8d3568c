"""Lists the sizes of a partition's rows, from any owner that answers.

Only one page is requested at a time. A pause follows it, which is longer if the page was slow. So a
busy ring is asked less often.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from dynamokv.api.inspection.questions import Inquiry
from dynamokv.api.plumbing.calls import Call
from dynamokv.ports import Clock
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages.inspection import InspectTopic

PAUSE_FACTOR: Final = 3
PAUSE_SECONDS_MAX: Final = 0.1
"""The pause after a page is this multiple of the time that the page took, up to this limit."""

ROW_BYTES: Final = 4096
SMALL_PAGE_BYTES: Final = 16 * ROW_BYTES
"""To judge the cost of a page, each row counts as its size plus ``ROW_BYTES``. A page of up to
``SMALL_PAGE_BYTES`` costs about as much as a get, and needs no pause."""


class SizePage(NamedTuple):
    """Some rows of a partition.

    Attributes:
        rows: the name, size and ``RowKind`` of each.
        following: the position after them; empty at the end of the partition.
    """

    rows: list[Any]
    following: bytes


def page_of_sizes(
    inquiry: Inquiry, topic: InspectTopic, position: bytes, owners: Iterable[bytes], clock: Clock
) -> Call[SizePage | None]:
    """The next page; None if no owner answers. An owner whose last request has failed is asked
    last."""
    for owner in sorted(owners, key=inquiry.failures.__contains__):
        began = clock.monotonic()
        # ``ask`` returns the answers by member, without those that have failed.
        if page := (yield from inquiry.ask([owner], topic, position)).get(owner):
            if sum(size + ROW_BYTES for _, size, _ in page["rows"]) > SMALL_PAGE_BYTES:
                yield min((clock.monotonic() - began) * PAUSE_FACTOR, PAUSE_SECONDS_MAX)
            return SizePage(page["rows"], page["following"])
    return None
