"""What members send while the ring changes. A history shows a breach of these rules only if a crash
hits the same moment, so they are held at every step.

Rules:
    - Only the voters of the present record are asked to vote.
    - A vote leaves when it is on the disk.
    - So does the report of a copy.
"""

from __future__ import annotations

from collections.abc import Callable

from dynamokv.protocol.base import effects as e
from dynamokv.testing.simulation.process import Process
from dynamokv.wire import messages as m
from dynamokv.wire.messages.votes import RingAccept, RingAccepted, RingPrepare, RingPromise


class ChangeChecks:
    """Those of one run."""

    def __init__(self, report: Callable[[str], None]) -> None:
        self._report = report
        self._stored: set[tuple[Process, int, int]] = set()
        self._checks = {
            **dict.fromkeys((RingPrepare, RingAccept), _asks_no_voter),
            **dict.fromkeys(
                (RingPromise, RingAccepted), lambda *_: "votes before its disk has the vote"
            ),
            m.CopyReport: self._reports_early,
        }

    def watch(self, process: Process, event: e.Event | None, effects: list[e.Effect]) -> None:
        """One step. What a write releases is not among its effects."""
        if type(event) is e.CopiesStored:
            self._stored.update((process, *copy) for copy in event.marks.items())
        for effect in effects:
            check = self._checks.get(type(effect.message)) if type(effect) is e.Send else None
            if check is not None and (wrong := check(process, effect)):
                self._report(f"{process.name} {wrong}")

    def _reports_early(self, process: Process, send: e.Send) -> str:
        copies = zip(send.message.partitions, send.message.marks, strict=True)
        stored = all((process, *copy) in self._stored for copy in copies)
        return "" if stored else "reports a copy that is not on its disk"


def _asks_no_voter(process: Process, send: e.Send) -> str:
    record = process.state.ring.topology
    wrong = send.message.epoch == record.epoch and send.peer not in record.voters
    return "asks a member to vote that is no voter" if wrong else ""
