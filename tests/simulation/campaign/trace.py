"""Steps of a cluster as text: names instead of ids, so that it reads like a story."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import replace
from math import inf
from typing import Any, Final, get_args

from dynamokv.causality.vector_clock import Context, Version
from dynamokv.merkle.messages import Answer, Question
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect, Event
from dynamokv.records import keys as row_keys
from dynamokv.records import record as records
from dynamokv.records import registers
from dynamokv.ring.record import MemberState, MovePhase, RingRecord
from dynamokv.ring.record_codec import decode
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import MILLISECOND
from dynamokv.types import Actor, NodeId
from dynamokv.wire import messages as m
from dynamokv.wire.messages import Message, atomic
from dynamokv.wire.messages import votes as v
from dynamokv.wire.messages.polls import PollKind
from dynamokv.wire.messages.probes import PROBES
from dynamokv.wire.messages.regions import Relay
from dynamokv.wire.messages.submissions import Submit
from tests.simulation.campaign.findings import Finding, Rule
from tests.simulation.campaign.plan import Plan
from tests.simulation.campaign.run import play

LINES_MAX: Final = 20_000
"""Of one trace: its end is what matters."""


PARTED_LINES: Final = 40
"""Of each of two runs, from where they are not the same any more."""


def trace_of(plan: Plan) -> tuple[list[str], list[Finding]]:
    """Play a plan, and tell what each process did until the first finding, and what was found."""
    lines, findings = _told(plan)
    if findings and findings[0].rule is Rule.FAST_PATH:
        plan = replace(plan, one_round_trip=False, both_paths=False)
        fast, full = (
            _told(replace(plan, fast_path=each), findings[0].at_ns)[0] for each in (True, False)
        )
        lines = _parted(fast, full)
    return lines, findings


def _parted(fast: list[str], full: list[str]) -> list[str]:
    """What two runs have in common, and how each goes on."""
    pairs = enumerate(zip(fast, full, strict=False))
    same = next((at for at, (one, other) in pairs if one != other), min(len(fast), len(full)))
    end = same + PARTED_LINES
    parts = ["", "with the fast path:", *fast[same:end], "", "without it:", *full[same:end]]
    return fast[:same] + parts


def _told(plan: Plan, until_ns: float = inf) -> tuple[list[str], list[Finding]]:
    lines: deque[str] = deque(maxlen=LINES_MAX)
    trace: Trace | None = None

    def watch(process: Process, event: Event | None, effects: list[Effect]) -> None:
        nonlocal trace
        if trace is None:
            schedule = process.world.schedule
            trace = Trace(lambda: schedule.now_ns)
        if process.world.schedule.now_ns <= until_ns:
            trace.watch(process, event, effects)
            lines.extend(trace.take())

    findings = play(plan, watch).findings
    return list(lines), findings


class Trace:
    """A ``Cluster`` watcher that writes lines.

    Attributes:
        lines: what happened since they were last taken.
    """

    def __init__(self, now_ns: Callable[[], int]) -> None:
        self.lines: list[str] = []
        self._now_ns = now_ns
        self._names: dict[bytes, str] = {}
        self._hosts: dict[str, str] = {}
        self._actors: dict[Actor, str] = {}
        self._times: dict[Actor, list[int]] = {}
        self._requests: dict[int, str] = {}

    def watch(self, process: Process, event: Event | None, effects: list[Effect]) -> None:
        """A step."""
        self.know(process)
        effects = [effect for effect in effects if not _is_chatter(effect)]
        if not effects and (isinstance(event, (e.Tick, e.IdentityStored)) or _is_chatter(event)):
            return
        self.lines.append(
            f"{self._now_ns() / MILLISECOND:.1f} ms  {process.name}  {self._event(event)}"
        )
        self.lines += [f"    {self._effect(effect)}" for effect in effects]

    def take(self) -> list[str]:
        """What happened since the last time."""
        lines, self.lines = self.lines, []
        return lines

    # --- names ------------------------------------------------------------------------------------

    def know(self, process: Process) -> None:
        """Learn the name of a process."""
        state = process.state
        if state.node_id:
            self._names.setdefault(state.node_id, process.name)
            self._hosts[state.settings.address] = process.name
            if state.dots.actor not in self._actors:
                name = self._names[state.node_id]
                process_manager = sum(other.rstrip("'") == name for other in self._actors.values())
                self._actors[state.dots.actor] = name + "'" * process_manager

    def actor(self, actor: Actor, name: str) -> None:
        """What to call an actor that is no process's."""
        self._actors[actor] = name

    def name(self, peer: bytes) -> str:
        """A process, by its id or its link."""
        found = self._names.get(peer)
        if found is None:
            found = self._names[peer] = (
                peer.decode(errors="replace") if peer.isascii() and peer[0] else "somebody"
            )
        return found

    def request(self, id: int) -> str:
        """A request, by the order of their coming up."""
        if not id:
            return "#-"
        return self._requests.setdefault(id, f"#{len(self._requests) + 1}")

    def _dot(self, actor: Actor, time: int) -> str:
        times = self._times.setdefault(actor, [])
        if time not in times:
            times.append(time)
        name = self._actors.get(actor) or actor.hex()[:6]
        return f"{name}.{times.index(time) + 1}"

    def key(self, row: bytes) -> str:
        """A row."""
        if row_keys.TREE_ROWS <= row < row_keys.END_OF_TREES:
            return f"tree {row_keys.partition_of(row[len(row_keys.TREE_ROWS) :])}"
        if row.startswith(row_keys.HINTS):
            target, missed = row_keys.split_hint_row(row)
            return f"hint for {self.name(target)} {self.key(missed)}"
        if row_keys.COPIES <= row < row_keys.END_OF_COPIES:
            return f"copy {row_keys.partition_of(row[len(row_keys.COPIES) :])}"
        if row_keys.BALLOTS <= row < row_keys.END_OF_BALLOTS:
            return f"ballot {row_keys.partition_of(row[len(row_keys.BALLOTS) :])}"
        if row.startswith(marks := row_keys.marks_row(NodeId(b""))):
            return f"marks for {self.name(row.removeprefix(marks))}"
        return row[3 if row >= row_keys.END_OF_HINTS else 4 :].decode(errors="replace")

    def record(self, record: bytes | None) -> str:
        """What it holds."""
        if not record:
            return "nothing"
        if record == records.SAME:
            return "the same"
        key_state = records.decode(record)
        shown = [self._version(version) for version in key_state.versions]
        own: Context = {version.dot.actor: version.dot.time for version in key_state.versions}
        more = [self._dot(a, t) for a, t in key_state.context.items() if own.get(a) != t]
        return "{" + ", ".join(shown) + (f" after {' '.join(more)}" if more else "") + "}"

    def _version(self, version: Version) -> str:
        value = "deleted" if version.tombstone else _shown(_content(version.value))
        return f"{self._dot(*version.dot)}={value}"

    def topology(self, record: RingRecord) -> str:
        """A ring."""
        members = []
        for member in record.members:
            name = self.name(member.node_id)
            at = "" if member.address == f"{name}:1" else f" at {member.address}"
            votes = "*" if member.node_id in record.voters else ""
            state = "" if member.state is MemberState.UP else f" {member.state.name.lower()}"
            members.append(name + votes + at + state)
        moves = [self._move(record, partition) for partition in range(record.partitions)]
        secrets = "" if record.context_key else "no secrets"
        parts = [", ".join(members), *filter(None, moves), secrets]
        return f"epoch {record.epoch} ({'; '.join(filter(None, parts))})"

    def _move(self, record: RingRecord, partition: int) -> str:
        """Who owns a partition next."""
        move = record.moves[partition]
        if move is None:
            return ""
        owners, following = (
            " ".join(map(self.name, group))
            for group in (record.owners[partition], move.next_owners)
        )
        joint = " jointly" if move.phase is MovePhase.JOINT else ""
        return f"{partition}{joint}: {owners} -> {following}"

    # --- events and effects -----------------------------------------------------------------------

    def _event(self, event: Event | None) -> str:
        match event:
            case None:
                return "starts"
            case e.Request(_, message):
                return f"is asked: {self.message(message)}"
            case e.Received(peer, message):
                return f"from {self.name(peer)}: {self.message(message)}"
            case e.PeerUp(peer) | e.PeerDown(peer):
                return f"{self.name(peer)} is {'up' if type(event) is e.PeerUp else 'down'}"
            case e.Undelivered(peer, message):
                return f"cannot reach {self.name(peer)}: {self.message(message)}"
            case (
                e.Written()
                | e.WriteFailed()
                | e.TopologyStored()
                | e.BallotStored()
                | e.Voted()
                | e.CopiesStored()
                | e.ExchangeStored()
                | e.WriteCleanShutdown()
            ):
                return self._after(event)
            case e.BlockRead() | e.TableBuilt() | e.TableInstalled():
                return f"{type(event).__name__.lower()} {event.error}".rstrip()
            case e.WriteBarrier(peer, message):
                return f"goes on with {self.name(peer)}: {self.message(message)}"
            case e.IdentityStored(ceiling):
                return "has stored its identity" if ceiling else "could not store its identity"
            case _:
                return type(event).__name__.lower()

    def _after(self, after: Any) -> str:
        match after:
            case (
                e.Send(peer, message)
                | e.AskAnyRing(peer, message)
                | e.AskAnonymously(peer, message)
            ):
                return f"to {self.name(peer)}: {self.message(message)}"
            case e.Written(id):
                return f"has written {self.request(id)}"
            case e.WriteFailed(id, reason):
                return f"could not write {self.request(id)}: {reason}"
            case e.TopologyStored(epoch, _):
                return f"has stored epoch {epoch}" if epoch else "could not store the topology"
            case e.BallotStored(prepare):
                return f"has stored a ballot for epoch {prepare.epoch + 1}"
            case e.Voted(answer):
                return f"votes itself: {self.message(answer)}"
            case e.CopiesStored(marks):
                return f"has stored its copies of {' '.join(map(str, marks))}"
            case e.ExchangeStored(peer, partition, _, stored):
                done = "has" if stored else "could not keep"
                return f"{done} what {self.name(peer)} had more of partition {partition}"
            case e.WriteCleanShutdown():
                return "says its last words"
            case _:
                return "goes on"

    def _effect(self, effect: Effect) -> str:
        match effect:
            case e.Send() | e.AskAnyRing() | e.AskAnonymously():
                return self._after(effect)
            case e.Write(rows, then):
                written = [self._row(key, held) for key, held in rows]
                done = "" if then is None else f", then {self._after(then)}"
                return f"write {'; '.join(written) or 'nothing'}{done}"
            case e.Reply(_, message):
                return f"answer: {self.message(message)}"
            case e.Connect(peer, address):
                name = self.name(peer)
                return f"link to {name}" + ("" if name == address else f" at {address}")
            case e.Disconnect(peer):
                return f"no link to {self.name(peer)}"
            case e.JoinFailed(_, text) | e.Report(_, _, text):
                return f"{'give up' if type(effect) is e.JoinFailed else 'report'}: {text}"
            case e.Defer(_, _, wait):
                return f"wait {type(wait).__name__.removeprefix('_For').lower()}"
            case e.Requeue(event):
                return f"again: {self._event(event)}"
            case _:
                return type(effect).__name__.lower()

    def _row(self, key: bytes, held: bytes | None) -> str:
        if held is None:
            return f"no {self.key(key)}"
        return self.key(key) + ("" if key >= row_keys.END_OF_DATA else " " + self.record(held))

    # --- messages ---------------------------------------------------------------------------------

    def message(self, message: Message) -> str:
        """A message."""
        kind = type(message).__name__
        words = "".join(f" {word}" for word in self._words(message) if word)
        return kind + words

    def _words(self, message: Any) -> Iterable[str]:
        if isinstance(
            message, (m.Replicate, Relay, m.Hint, m.Renewal, m.Fetch, m.PutRequest, m.GetRequest)
        ):
            yield self.request(message.id)
            yield f"e{message.version}" if message.version else ""
        elif isinstance(
            message,
            (m.Replicated, m.Siblings, m.Fetched, m.DigestMatch, m.Refused, m.Refresh),
        ):
            yield self.request(message.id)
        match message:
            case m.Replicate() | Relay() | m.Hint() | m.Renewal():
                yield f"for {self.name(message.target)}" if type(message) is m.Hint else ""
                for key, held in zip(message.keys, message.records, strict=True):
                    yield f"{self.key(key)} {self.record(held)}"
            case m.Siblings():
                for context in filter(None, message.contexts):
                    known = _context_in_siblings(context).items()
                    yield f"knows {' '.join(self._dot(actor, time) for actor, time in known)}"
            case m.Poll():
                yield f"{self.request(message.id)} {PollKind(message.kind).name} {message.number}"
                yield ", ".join(name[1:].decode(errors="replace") for name in message.names)
            case m.News():
                yield f"{self.request(message.id)} with {len(message.records)} records"
                yield f"{len(message.behind)} behind" if message.behind else ""
            case m.Fetch():
                yield ", ".join(map(self.key, message.keys))
            case m.Fetched() | m.GetDone():
                yield ", ".join(map(self.record, message.records))
            case m.PutRequest():
                for name, value in zip(message.names, message.values, strict=True):
                    yield name[1:].decode(errors="replace") + (
                        "" if message.delete else f"={_shown(value)}"
                    )
                yield "deleted" if message.delete else ""
                yield "with a context" if message.contexts else ""
            case m.GetRequest():
                yield ", ".join(name[1:].decode(errors="replace") for name in message.names)
            case atomic.AtomicRequest():
                yield atomic.Action(message.action).name
            case Submit():
                yield ", ".join(atomic.Action(call[0]).name for call in message.calls)
            case atomic.AtomicDone():
                yield "applied" if message.applied else "not applied"
                yield _shown(message.content.lstrip(b"\0"))
            case m.Refused():
                yield f"({message.detail})"
            case m.Failed():
                lines = [line.partition(" ") for line in message.failed]
                yield f"{m.FailedCode(message.code).name} {message.got} of {message.needed}:"
                yield ", ".join(f"{self._hosts.get(at, at)} {why}" for at, _, why in lines)
            case m.JoinAnswer():
                yield m.JoinReason(message.reason).name
            case m.JoinRequest():
                yield f"for {message.address}"
            case m.TopologyReply() | m.Announce():
                yield self.topology(decode(message.topology))
            case m.KnownEpoch() | m.Refresh() | v.RingPrepare() | v.RingAccept() | v.Superseded():
                yield f"e{message.epoch}"
            case m.CopyReport():
                pairs = zip(message.partitions, message.marks, strict=True)
                yield " ".join(f"{partition}:{mark}" for partition, mark in pairs)
            case m.ChangeRequest():
                asked = message.motive or MemberState(message.state)
                yield f"{self.name(message.node_id)} {asked.name.lower()}"
            case m.ManageRequest():
                yield f"{m.Management(message.action).name} {' '.join(message.members)}"
        if isinstance(message, (m.PutDone, m.GetDone)):
            yield from self._quorum_words(message)

    def _quorum_words(self, message):
        yield f"by {' '.join(map(self.name, message.replicas))}"
        if isinstance(message, m.PutDone) and message.hinted:
            yield f"hinted for {' '.join(map(self.name, message.hinted))}"
            yield "sloppy" if message.sloppy else ""


def _is_chatter(item: Event | Effect | None) -> bool:
    """Members probe each other and compare their trees all the time; what comes of it is shown."""
    if type(item) is e.Write and type(item.then) is e.IdentityStored:
        return not item.synced  # It only raises the clock ceiling.
    match item:
        case e.Send(_, message) | e.Received(_, message) | e.Undelivered(_, message):
            return isinstance(message, (*PROBES, *get_args(Question), *get_args(Answer)))
        case _:
            return False


def _content(value: bytes) -> bytes:
    """A stored value; of an atomic key, without the rest of its register."""
    try:
        return registers.decode(value).content.lstrip(b"\0")
    except ValueError:
        return value


def _shown(value: bytes) -> str:
    """Without what only makes it long."""
    return value.rstrip(b".").decode(errors="replace")


def _context_in_siblings(item: bytes) -> Any:
    try:
        return records.decode_context(item)
    except ValueError:  # the whole record of a counter
        return records.context_of(item)
