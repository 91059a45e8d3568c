"""Whether calls of one register can have happened one after the other.

The algorithm of Wing and Gong (1993), with Lowe's memory of what was tried (2017): take a call that
no other one precedes, apply it, and go on with the rest; if that fails, take another one. A call
without an answer may have taken effect at any time after its beginning, or never.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Iterator
from typing import Any, NamedTuple

from dynamokv.testing.simulation.schedule import SECOND

NEVER = 1 << 62
"""The end of a call without an answer."""

STATES_MAX = 15_000


class Call(NamedTuple):
    """One call.

    Attributes:
        apply: the state after it, and what its caller is told.
        told: what it was told; None if it was not answered.
    """

    begin_ns: int
    end_ns: int
    apply: Callable[[Any], tuple[Any, Any]]
    told: Any
    text: str

    def __str__(self) -> str:
        end = f"{self.end_ns / SECOND:.4f}" if self.end_ns < NEVER else "?"
        return f"{self.begin_ns / SECOND:.4f} to {end}: {self.text} -> {self.told}"


class Undecided(Exception):
    """There are too many orders to try."""


def is_linearizable(calls: Iterable[Call], state: Hashable = None) -> bool:
    """Whether some order explains all answers."""
    calls = sorted(calls, key=lambda call: call.begin_ns)
    answered = sum(1 << at for at, call in enumerate(calls) if call.end_ns < NEVER)
    tried: set[tuple[int, Hashable]] = set()
    # What was applied so far, as bits, and the state after it.
    open_ways: list[tuple[int, Any]] = [(0, state)]
    while open_ways:
        done, state = open_ways.pop()
        if done & answered == answered:
            return True
        if (done, state) in tried:
            continue
        tried.add((done, state))
        if len(tried) > STATES_MAX:
            raise Undecided
        silent: list[tuple[int, Any]] = []
        ways: list[tuple[int, Any]] = []
        for at, call in _next(calls, done):
            after, told = call.apply(state)
            if call.end_ns == NEVER:
                silent.append((done | 1 << at, after))
            elif told == call.told:
                ways.append((done | 1 << at, after))
        # The last ones are tried first. What was not answered is needed least often.
        open_ways += silent[::-1] + ways[::-1]
    return False


def why_not_a_counter(increments: Iterable[Call]) -> str:
    """Why no order explains the answers to these increments by one; empty if some order does.

    The answers are the order. Each number that no caller was told needs an unanswered call.
    """
    calls = list(increments)
    silent = sorted(call.begin_ns for call in calls if call.end_ns == NEVER)
    answered = sorted((call for call in calls if call.end_ns < NEVER), key=lambda call: call.told)
    number = begun_ns = 0
    for call in answered:
        skipped = call.told - number - 1
        if skipped < 0:
            return f"a number was told twice: {call}"
        if skipped > len(silent):
            return f"more increments were applied than may have been: {call}"
        begun_ns = max(begun_ns, call.begin_ns, *silent[:skipped])
        if call.end_ns < begun_ns:
            return f"it counts an increment that began after its end: {call}"
        number, silent = call.told, silent[skipped:]
    return ""


def _next(calls: list[Call], done: int) -> Iterator[tuple[int, Call]]:
    """The calls that can come next: they began before any other one that is left had ended. Of
    unanswered calls that do the same, the first is enough."""
    left: list[tuple[int, Call]] = []
    first_end_ns = NEVER
    for at in range((~done & (done + 1)).bit_length() - 1, len(calls)):
        call = calls[at]
        if call.begin_ns > first_end_ns:
            break
        if not done >> at & 1:
            left.append((at, call))
            first_end_ns = min(first_end_ns, call.end_ns)
    silent = set[Any]()
    for at, call in left:
        if call.begin_ns > first_end_ns or (call.end_ns == NEVER and call.apply in silent):
            continue
        if call.end_ns == NEVER:
            silent.add(call.apply)
        yield at, call
