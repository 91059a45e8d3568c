"""Locks and elections: one holder, growing fencing tokens, and ``on_lost`` in time.

Whenever a holder gets a name:

- no earlier holder still sees ``held``;
- its token is higher than that of every earlier holder;
- each earlier holder has released, or has had its ``on_lost``. A process that has ended, or whose
  timers are overdue because it is paused or busy, cannot be told.

Wall clocks excuse nothing. The caller does not check runs that lose acknowledged writes, nor those
whose monotonic clocks differ by more than ``docs/guides/locks.md`` allows.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass


@dataclass
class Tenure:
    """The time for which one holder has a name.

    Attributes:
        held: what the holder's application sees now.
        responsive: whether its process runs, and has run all timers that are due.
        over: it has released, or ``on_lost`` was called.
    """

    holder: str
    token: int
    held: Callable[[], bool]
    responsive: Callable[[], bool]
    over: bool = False


class OneHolder:
    """The checker of one name."""

    def __init__(self, name: str, report: Callable[[str], None]) -> None:
        self._name = name
        self._report = report
        self._tenures: list[Tenure] = []

    def granted(self, new: Tenure) -> None:
        """A holder has got the name."""
        got = f"{new.holder} got {self._name!r}"
        for old in self._tenures:
            if old.held():
                self._report(f"{got} while {old.holder} holds it")
            elif not old.over and old.responsive():
                self._report(f"{got} before on_lost of {old.holder}")
            if new.token <= old.token:
                self._report(f"{got} with token {new.token}, after {old.token} of {old.holder}")
        self._tenures.append(new)
