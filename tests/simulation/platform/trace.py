"""The story of a run: operations, ring records, the members' log lines, and findings."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable

from dynamokv.protocol.base.effects import Effect, Event
from dynamokv.ring.record import MemberState, MovePhase, RingRecord
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import SECOND
from tests.simulation.campaign.findings import Finding, Rule
from tests.simulation.platform.advice import Advice, read_advice

LEGEND = (
    "In a record, * marks a voter, and 2' is the second member of host h2. A partition is shown as "
    "number:owners, with >next owners while they copy, and =next owners while it is joint."
)

STRANGE_CLUSTER = "staging"

_ADDRESS_OR_ID = re.compile(r"[\d.]+:\d{4}|\b[0-9a-f]{8}\b")
_OF_DETECTOR = re.compile(r" is (up|down|slow): ")


class Journal:
    """The lines and the findings of a run."""

    def __init__(self, cluster: Cluster) -> None:
        self.lines: list[str] = []
        self.findings: list[Finding] = []
        self._cluster = cluster
        self._hosts: dict[str, str] = {}
        self._unknown: set[str] = set()

    def note(self, text: str) -> None:
        """A line about a consequence, which is no event."""
        text = _ADDRESS_OR_ID.sub(lambda found: self._hosts.get(found[0], found[0]), text)
        self.lines.append(f"{self._cluster.now_ns / SECOND:8.3f}  {text}")

    def report(self, rule: Rule, text: str) -> None:
        self.findings.append(Finding(rule, self._cluster.now_ns, b"", text))
        self.note(f"FINDING: {text}")

    def advice_in(self, message: str) -> list[Advice]:
        """What a message tells an operator to do. Advice that is not understood is a finding."""
        advice, unknown = read_advice(message)
        if unknown and unknown not in self._unknown:
            self._unknown.add(unknown)
            self.report(Rule.LIVENESS, f"advice.py lacks the advice {unknown!r} of: {message}")
        return advice

    def take_log(self, process: Process) -> list[str]:
        """Note and return the new log lines of a process, except those of its failure detector."""
        texts = [text for text in process.reports if not _OF_DETECTOR.search(text)]
        process.reports.clear()
        for text in texts:
            self.note(f"{process.name} logs: {text}")
        return texts


class Trace(Journal):
    """It also checks that there is one ring, with one record for each epoch.

    Attributes:
        latest: the newest record that any member has had.
        on_event: called for each line.
        may_found: the hosts that could not know of the ring. Their own has to yield.
    """

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        self.latest: RingRecord | None = None
        self.on_event: Callable[[], None] = lambda: None
        self.may_found: set[str] = set()
        self._names: dict[bytes, str] = {}
        self._held: dict[Process, RingRecord | None] = {}
        self._records: dict[int, RingRecord] = {}
        cluster.watchers.append(self._watch)

    def log(self, text: str) -> None:
        self.note(text)
        self.on_event()

    def host_of(self, member: bytes) -> str:
        return "h" + self._names[member].rstrip("'")

    def _watch(self, process: Process, event: Event | None, effects: list[Effect]) -> None:
        if process.committer is None:
            return
        if process.state.settings.cluster == STRANGE_CLUSTER:
            self._watch_stranger(process)
            return
        if event is None and process.state.node_id not in self._names:
            name = process.name.removeprefix("h")
            while name in self._names.values():
                name += "'"
            self._names[process.state.node_id] = name
            self._hosts[process.state.node_id.hex()[:8]] = f"h{name}"
        self._hosts[process.address] = process.name
        if process.reports:
            for text in self.take_log(process):
                self.advice_in(text)
        record = process.state.ring.topology
        if record is not None and record is not self._held.get(process):
            self._held[process] = record
            self._compare(process, record)

    def _watch_stranger(self, process: Process) -> None:
        self._hosts[process.address] = process.name
        record = process.state.ring.topology
        if record is not None and record is not self._held.get(process):
            self._held[process] = record
            if record.cluster != STRANGE_CLUSTER or len(record.members) > 1:
                self.report(Rule.MEMBERSHIP, f"the stranger {process.name} is no longer alone")

    def _compare(self, process: Process, record: RingRecord) -> None:
        if self.latest is not None and record.cluster_id != self.latest.cluster_id:
            if process.name not in self.may_found:
                self.report(Rule.MEMBERSHIP, f"{process.name} is in a second ring")
        elif record.epoch not in self._records:
            self._records[record.epoch] = record
            self.latest = self._records[max(self._records)]
            self.log(f"epoch {record.epoch} at {process.name}: {self._text(record)}")
        elif (text := self._text(record)) != self._text(self._records[record.epoch]):
            self.report(Rule.MEMBERSHIP, f"{process.name} has another epoch {record.epoch}: {text}")

    def _text(self, record: RingRecord) -> str:
        words = [
            self._names[member.node_id]
            + "*" * (member.node_id in record.voters)
            + f"({member.state.name.lower()})" * (member.state is not MemberState.UP)
            for member in record.members
        ]
        alike: dict[str, list[str]] = {}
        for number, (owners, move) in enumerate(zip(record.owners, record.moves, strict=True)):
            text = self._group(owners)
            if move is not None:
                text += ">="[move.phase is MovePhase.JOINT] + self._group(move.next_owners)
            alike.setdefault(text, []).append(str(number))
        return " ".join([*words, "|", *(f"{'+'.join(at)}:{text}" for text, at in alike.items())])

    def _group(self, members: Iterable[bytes]) -> str:
        return ",".join(sorted(self._names[member] for member in members))
