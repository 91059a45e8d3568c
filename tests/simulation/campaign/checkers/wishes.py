"""A management call that has succeeded stays in force until a later one.

A call wishes a value for a *subject*: a number for ``n``, or a state for a member. Once it has
succeeded, the newest record must have its wish, or that of a *rival*. Rivals are the calls that
began later, or whose callers still waited when it began. A call that had timed out or was
interrupted by then is no rival, so an operator can call a change off.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from dynamokv.ring.record import MemberState, RingRecord
from dynamokv.testing.simulation.process import Process
from dynamokv.types import NodeId

N: Final = "n"

type Subject = NodeId | str
type Wish = MemberState | int


@dataclass(eq=False)
class Call:
    """One call. ``allowed``: its wish, and those of its rivals."""

    subject: Subject
    wish: Wish
    is_waiting: Callable[[], bool] = lambda: True
    interrupt: Callable[[], None] = lambda: None
    allowed: set[Wish] = field(default_factory=set)
    has_succeeded: bool = False


class Wishes:
    """The management calls of one run."""

    def __init__(self, report: Callable[[str], None]) -> None:
        self._report = report
        self._calls: dict[Subject, list[Call]] = defaultdict(list)
        self._latest: RingRecord | None = None

    def begin(self, subject: Subject, wish: Wish) -> Call:
        """An operator asks for this."""
        call = Call(subject, wish, allowed={it.wish for it in self.waiting(subject)})
        self._calls[subject].append(call)
        for each in self._calls[subject]:
            each.allowed.add(wish)
        return call

    def succeed(self, call: Call) -> None:
        """The operator is told that it is done."""
        call.has_succeeded = True
        self._check(call.subject)

    def waiting(self, subject: Subject) -> list[Call]:
        """The calls that are under way."""
        return [it for it in self._calls[subject] if it.is_waiting()]

    def interrupt(self, subject: Subject) -> None:
        """The operator presses Ctrl-C in all of these."""
        for call in self.waiting(subject):
            call.interrupt()

    def is_certain(self, subject: Subject, wish: Wish) -> bool:
        """Whether the ring has promised this, and no call can change it any more."""
        call = self._in_force(subject)
        return call is not None and call.allowed == {wish}

    def watch(self, process: Process, *_: object) -> None:
        """One step. A client may be shown another ``n`` than the record has."""
        if process.committer is not None and (record := process.state.ring.topology):
            self.adopt(record)

    def adopt(self, record: RingRecord) -> None:
        """Some member has this record."""
        if self._latest is None or record.epoch > self._latest.epoch:
            self._latest = record
            for subject in self._calls:
                self._check(subject)

    def _in_force(self, subject: Subject) -> Call | None:
        return next((it for it in reversed(self._calls[subject]) if it.has_succeeded), None)

    def _check(self, subject: Subject) -> None:
        call, record = self._in_force(subject), self._latest
        if call is None or record is None:
            return
        if subject == N:
            if record.n not in call.allowed:
                text = f"change_n({call.wish}) has succeeded, and epoch {record.epoch} has"
                self._report(f"{text} n={record.n} without a later call")
        elif (it := record.member(subject)) and it.state not in (*call.allowed, MemberState.LOST):
            name = "stay" if call.wish is MemberState.UP else "leave"
            text = f"{name}({it.address}) has succeeded, and epoch {record.epoch} has it"
            self._report(f"{text} {it.state.name} without a later call")
