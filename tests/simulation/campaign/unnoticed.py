"""Older copies that nobody can notice: the limit that docs/operate/damage.md names for doubt.

Only a member that shares a partition can tell another that its directory is an older copy. If none
answers within half a second of the start, the member serves reads at ONE from that copy. A larger
quorum is never excused. It can be wrong only if its coordinator shares no partition with the
member, and reaches an owner that the member does not. The faults avoid that case.
"""

from __future__ import annotations

from typing import Final

from dynamokv.protocol.base import effects as e
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.process import Process
from dynamokv.wire.messages import Fetched, GetDone
from dynamokv.wire.messages.marks import Marked
from tests.simulation.campaign.history import History

WAIT_SECONDS: Final = 0.5


class UnnoticedCopies:
    """A watcher of a cluster, which fills ``History.unnoticed``.

    Attributes:
        restored: machines that have an older copy, and have not caught up.
    """

    def __init__(self, history: History) -> None:
        self.restored: set[Machine] = set()
        self._history = history
        self._started: dict[Process, float] = {}
        self._told: set[Process] = set()

    def watch(self, process: Process, event: e.Event | None, effects: list[e.Effect]) -> None:
        """One step."""
        if process.machine not in self.restored or process.committer is None:
            return
        state, now = process.state, process.clock.monotonic()
        started = self._started.setdefault(process, now)
        if type(event) is e.Received and type(event.message) is Marked:
            self._told.add(process)
        unwarned = self._history.unwarned
        (unwarned.discard if process in self._told else unwarned.add)(state.node_id)
        if process in self._told:
            if not state.peers.unheard and not state.health.doubt.partitions:
                self.restored.remove(process.machine)
        elif now >= started + WAIT_SECONDS:
            for effect in effects:
                if type(effect) in (e.Send, e.Reply) and type(effect.message) in (GetDone, Fetched):
                    for record in effect.message.records:
                        self._history.unnoticed[state.node_id, record] = self._history.now_ns()
