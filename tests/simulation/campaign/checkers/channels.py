"""The checker of channels: what one subscriber has received, against what was published.

Rules:
    - A message arrives at most once, and those of one publisher in the order of its calls.
    - A message whose call failed with a certain error does not arrive.
    - An acknowledged message that is missing between two of its publisher has a mark between them.
    - Any other acknowledged message that is missing has a mark after it: at the latest on the next
      one of its publisher, or on any that was published ``NOTICE_SECONDS`` later.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from math import inf
from typing import Final, NamedTuple

from dynamokv.testing.simulation.schedule import SECOND

NOTICE_SECONDS: Final = 6.0
"""Time in which a fault is noticed: two polls in a row that get no answer."""


@dataclass(slots=True)
class Sent:
    """One call of ``publish``. Its value is its position among the calls for its channel."""

    value: int
    publisher: object
    began_ns: int
    acknowledged_ns: float = inf
    is_refused: bool = False


class Got(NamedTuple):
    """One message that a subscriber has taken."""

    value: int
    missed: bool
    at_ns: int


def why_wrong(sent: Sequence[Sent], got: Sequence[Got], since_ns: int) -> Iterator[str]:
    """What is wrong with the messages of a subscription that has stood since this time."""
    seen: set[int] = set()
    last: dict[object, int] = {}
    for at, message in enumerate(got):
        call = sent[message.value]
        before = last.get(call.publisher)
        if call.is_refused:
            yield f"gets message {call.value}, whose publisher was told that it was not sent"
        if call.value in seen:
            yield f"gets message {call.value} twice"
        elif before is not None and got[before].value > call.value:
            yield f"gets message {call.value} after {got[before].value} of the same publisher"
        elif before is not None and not any(it.missed for it in got[before + 1 : at + 1]):
            for lost in sent[got[before].value + 1 : call.value]:
                if lost.publisher is call.publisher and lost.acknowledged_ns < inf:
                    yield f"has no mark for message {lost.value} before its successor {call.value}"
        seen.add(call.value)
        last[call.publisher] = at
    for lost in sent:
        if lost.value not in seen and lost.began_ns > since_ns and _is_unmarked(lost, sent, got):
            yield f"has lost message {lost.value}, and no later message says so"


def _is_unmarked(lost: Sent, sent: Sequence[Sent], got: Sequence[Got]) -> bool:
    for message in got:
        if message.missed and message.at_ns >= lost.began_ns:
            return False
        call = sent[message.value]
        if call.publisher is lost.publisher and call.value > lost.value:
            return lost.acknowledged_ns < inf
        if call.began_ns >= lost.acknowledged_ns + NOTICE_SECONDS * SECOND:
            return True
    return False
