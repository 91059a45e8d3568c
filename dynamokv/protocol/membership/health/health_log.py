"""Health log: warns once of each fault that lasts longer than a restart, and notes its end.

A warning for each missed probe would fill the log during every deploy. So only a fault that lasts
for ``WARN_SECONDS`` is logged.

About once a second, a member that serves lists the faults that it sees. Each fault has a short name
and a text with details. Other modules write that text, mostly ``alerts.py``. The name is used to
tell a new fault from a fault that is already known.
"""

from __future__ import annotations

from typing import Final

from dynamokv.protocol.base.effects import Effect, Report
from dynamokv.protocol.base.mechanism import Mechanism
from dynamokv.protocol.membership.health import alerts
from dynamokv.protocol.membership.health.regions import region_fault, region_healths
from dynamokv.protocol.membership.lifecycle import Lifecycle
from dynamokv.types import Consistency

WARN_SECONDS: Final = 10.0
"""How long a fault must last to be logged.

This is longer than a member is away when its web server replaces the process that runs the member.
"""

HINTS_FULL: Final = "hints are full"
"""This fault is logged at once, because writes fail already."""


class HealthLog(Mechanism):
    """The faults that one member has seen, by their names."""

    upkeep_needs_ready = True

    def __init__(self, life: Lifecycle) -> None:
        self._life = life
        self._since: dict[str, float] = {}  # when each present fault was first seen
        self._logged: set[str] = set()

    def upkeep(self, now: float) -> list[Effect]:
        """Log what has changed."""
        state = self._life.state
        # Forget that hints were refused for members that are up again, so that the fault
        # ``HINTS_FULL`` ends.
        state.hints.forget_refusals(set(state.ring.member_ids) - state.peers.up)
        faults = self._faults()
        self._since = {name: self._since.get(name, now) for name in faults}
        lasting = {name for name, at in self._since.items() if now - at >= WARN_SECONDS}
        lasting |= faults.keys() & {HINTS_FULL}
        logged = self._logged
        self._logged = lasting
        # ``losses`` adds the delayed warnings that the ring has lost most voters or copies.
        return [
            *self._life.losses.warnings(now),
            *(Report("ring", "INFO", f"resolved: {it}") for it in sorted(logged - lasting)),
            *(Report("ring", "WARNING", f"{it}: {faults[it]}") for it in sorted(lasting - logged)),
        ]

    def _why_unreadable(self) -> str:
        state = self._life.state
        reach = self._life.reach
        # At ``SLOPPY_QUORUM`` only the owners in this region count, and at ``ANY`` all do. A region
        # that owns nothing yet has a warning of its own, so its members count all owners.
        has_data = state.ring.region in state.ring.record.regions
        level = Consistency.SLOPPY_QUORUM if has_data else Consistency.ANY
        return alerts.why_unreadable(state, reach.answering(), level) if reach.missing_since else ""

    def _faults(self) -> dict[str, str]:
        """The details of each present fault, by its name."""
        life = self._life
        state = self._life.state
        record = state.ring.record
        regions = region_healths(state)
        # A region of which no member answers is one fault, and not one for each member.
        cut_off = {it for region in regions if region.is_cut_off for it in region.members}
        # ``missing_since`` has the members that the failure detector finds slow or down.
        names = [
            f"member {state.ring.address_of(it)} is {'slow' if it in state.peers.up else 'down'}"
            for it in life.reach.missing_since
            if it not in cut_off
        ]
        if alerts.lacks_copies(state):
            names.append("the ring is degraded")
        copies_text = ""
        if names:
            copies_text = alerts.copies_text(
                alerts.write_copies(state), alerts.copies_meant(record)
            )
        size_limit = state.health.memory_full
        # All possible faults. Those that are not present have empty details.
        faults = dict.fromkeys(names, copies_text) | {
            **dict(region_fault(record, region, state.contact) for region in regions),
            "the ring has lost a majority": alerts.why_no_majority(state),
            "some keys cannot be read": self._why_unreadable(),
            HINTS_FULL: alerts.why_hints_full(state),
            # ``meetings`` detects a split brain, and ``vitals`` a clock that is too far ahead.
            "there are two rings": life.meetings.split,
            "the seeds are gone": life.meetings.why_gone(),
            "new data is refused": size_limit.text if size_limit else "",
            "writes are refused": life.reach.vitals.why_ahead(),
        }
        return {name: details for name, details in faults.items() if details}
