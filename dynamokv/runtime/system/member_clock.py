"""A member's wall clock, with holdover: while the system's clock shows an impossible time, this
clock counts on from the last possible one.

A hybrid logical clock never goes back, so one reading of a wrong date would stay in the store: in
versions, clock ceilings, collection horizons and ballots. So the protocol core reads this clock,
and never sees such a reading.

Rules:
    - A time is impossible if a timestamp cannot hold it.
    - A jump of over a year ahead is impossible too, if the ring has members in other processes.
      Those members would refuse this member's writes until that date. If all members are in one
      process, their clocks jump together, so the jump is accepted.
    - During a holdover, writes of applications are refused, because their expiry times would not
      match the caller's clock.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from time import time_ns
from typing import ClassVar, Final
from weakref import WeakValueDictionary, ref

from dynamokv.causality.hlc import WALL_MS_MAX, wall_ms_of
from dynamokv.errors import ConfigError
from dynamokv.protocol.node_state import NodeState
from dynamokv.runtime.system.clocks import SystemClock

YEAR_MS: Final = 31_556_952_000

UNSET_BEFORE_MS: Final = 56 * YEAR_MS
"""A clock that has never passed 2026 was not set yet, so a jump ahead is its correction."""

TRUSTED_MS: Final = 100
"""For this long after a reading that was checked, later ones need no check."""


class MemberClock(SystemClock):
    """``ports.Clock`` of one member. Any thread may read it.

    Raises:
        ConfigError: the system's time is impossible already, so there is no time to continue from.
    """

    # By node id, the clocks of all members in this process.
    _of_process: ClassVar[WeakValueDictionary[bytes, MemberClock]] = WeakValueDictionary()

    def __init__(self) -> None:
        self._member_ids: Callable[[], Collection[bytes]] = tuple  # none until ``serve``
        self._highest_ms = 0  # the latest reading that was accepted
        self._resumed_ms = 0  # the time of the store's last run, if that is far ahead
        now_ms = time_ns() // 1_000_000
        if why := self._accept_or_why_not(now_ms):
            raise ConfigError(f"a member cannot start, because {why}")

    def serve(self, state: NodeState) -> None:
        """Connect this clock to the core that reads it."""
        weak = ref(state)  # so that the core can be collected
        hybrid = state.hybrid
        self._of_process[state.node_id] = self
        self._member_ids = lambda: alive.ring.member_ids if (alive := weak()) else ()
        ceiling_ms = wall_ms_of(hybrid.ceiling)  # no time of an earlier run is later
        if ceiling_ms > self._highest_ms + hybrid.drift_max_ms:
            self._resumed_ms = ceiling_ms
        # The hybrid clock refuses a peer's time that is far ahead of the wall clock, unless this
        # function shows that the time was reached here before.
        hybrid.reached_ms = self._reached_ms
        # The router refuses the writes of applications while this function returns a reason.
        state.health.watch_clock(self.why_impossible)

    def wall_ms(self) -> int:
        """The system's time if it is possible, and otherwise the time of the holdover."""
        now_ms = time_ns() // 1_000_000
        checked_ms, checked_at = self._checked
        if 0 <= now_ms - checked_ms < TRUSTED_MS or self._accept_or_why_not(now_ms) == "":
            return now_ms
        return checked_ms + int((self.monotonic() - checked_at) * 1000)

    def why_impossible(self) -> str:
        """What is wrong with the system's time, and the cure; empty if nothing is."""
        now_ms = time_ns() // 1_000_000
        is_trusted = 0 <= now_ms - self._checked[0] < TRUSTED_MS
        return "" if is_trusted else self._accept_or_why_not(now_ms)

    def _accept_or_why_not(self, now_ms: int) -> str:
        """Accept a reading if it is possible, and return an empty text. Otherwise return why
        not."""
        was_set = self._highest_ms > UNSET_BEFORE_MS
        has_jumped = was_set and now_ms - self._highest_ms > YEAR_MS
        if not 0 <= now_ms <= WALL_MS_MAX:
            why = "timestamps reach from 1970 to 2500: set the clock"
        elif has_jumped and not all(member in self._of_process for member in self._member_ids()):
            why = "has jumped there: set the clock back, or restart the member if it is right"
        else:
            # The last accepted reading, and its monotonic time. A holdover continues from them.
            self._checked: tuple[int, float] = now_ms, self.monotonic()
            self._highest_ms = max(self._highest_ms, now_ms)
            return ""
        # ``YEAR_MS`` is a mean, so a real year may begin a day earlier. Add about two days to allow
        # for that.
        year = 1970 + (now_ms + YEAR_MS // 200) // YEAR_MS
        return f"the member's clock shows about the year {year}, and {why}"

    def _reached_ms(self) -> int:
        """The latest time that this process has shown to a member of the ring, or that the
        member's store has from an earlier run."""
        clocks = self, *filter(None, map(self._of_process.get, self._member_ids()))
        return max(max(clock._highest_ms, clock._resumed_ms) for clock in clocks)
