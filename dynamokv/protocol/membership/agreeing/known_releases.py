"""Stores the *feature level* that each other member has last named: the number that says which
features its release supports.

``finish-upgrade`` raises the ring's feature level only if every member is known to support the new
level, even a member that is down. Members name their levels when they connect. But a deploy
restarts all running members, so levels that are kept in memory would be forgotten. The ring record
cannot hold them either, because the previous release has to read it until the upgrade is finished.

So each member stores the levels that it has heard (``features.last_levels``) in one row, which it
loads at its start. ``RingLevel`` calls ``store`` once a second, and uses ``of_absent`` while
``may_count`` is true.

Rules:
    - The row is written only while the ring's level can still rise.
    - A stored level may be outdated, because its member may have been rolled back since. So it is
      used only for a member that is down. Even then, most voters (the members that choose the ring
      record) must be up, and this member must not have just started: otherwise the other member may
      be running, and only not be connected.
    - A row that cannot be read counts as empty, which is safe: at worst it delays the rise of the
      ring's level.
"""

from __future__ import annotations

from contextlib import suppress
from struct import Struct
from struct import error as struct_error
from typing import Final

from dynamokv.errors import StorageError
from dynamokv.protocol.base.effects import Effect, Write
from dynamokv.protocol.node_state import NodeState
from dynamokv.records.keys import RELEASES_ROW
from dynamokv.wire.messages.features import FEATURE_LEVEL

CONNECT_SECONDS: Final = 2.0
"""Time for running members to connect after a start. It is shorter than the usual timeout of a
call, so a ``finish-upgrade`` right after the start can wait that long.
"""

_ENTRY: Final = Struct(">16sQ")
"""A node id, and its level."""


class KnownReleases:
    """Reads and writes the row in which one member stores the levels of the others."""

    def __init__(self, state: NodeState) -> None:
        self._state = state
        self._started = state.clock.monotonic()
        self._levels: dict[bytes, int] = {}
        # The disk was refusing writes at the last ``store``, so the row may lack ``_levels``.
        self._has_failed = False

    def load(self) -> None:
        with suppress(StorageError, struct_error):
            self._levels = dict(_ENTRY.iter_unpack(self._state.reader.newest(RELEASES_ROW) or b""))

    @property
    def may_count(self) -> bool:
        """Whether the row may stand in for the members that are down. Just after a start, or
        without a majority of the voters, they may be running, and only not be connected."""
        state = self._state
        has_waited = state.clock.monotonic() >= self._started + CONNECT_SECONDS
        return has_waited and state.ring.record.has_voter_majority(state.member_ids_up())

    def of_absent(self) -> dict[bytes, int]:
        """The levels of the members that are down."""
        up = self._state.member_ids_up()
        return {peer: level for peer, level in self._levels.items() if peer not in up}

    def store(self) -> list[Effect]:
        """Write the row, if it has changed or the disk may have refused it."""
        state = self._state
        record = state.ring.topology
        if record is None or record.level >= FEATURE_LEVEL:
            return []
        known = self._levels | state.features.last_levels
        levels = {peer: level for peer, level in known.items() if state.ring.is_member(peer)}
        is_due = levels != self._levels or self._has_failed
        self._levels = levels
        self._has_failed = bool(levels) and not state.health.writable
        if self._has_failed or not is_due:
            return []
        value = b"".join([_ENTRY.pack(*entry) for entry in sorted(levels.items())])
        return [Write(state.reader.stage([(RELEASES_ROW, value or None)]))]
