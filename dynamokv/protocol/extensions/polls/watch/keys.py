"""The coordinator's side of watches: a member watches keys at their owners, for its own
application, its workers and its clients. All of them share its sessions at the owners.

A watch must never show a state if a later ``get`` could still return an older state, so the news of
one owner is not enough. This member polls all owners, and compares their copies.

A key is *confirmed* up to a time if its state includes every write that was acknowledged at
``QUORUM`` before then. Each answer of an owner confirms all its unchanged keys at once.

For example, a key has the owners A, B and C, which all hold version 1. This member long-polls each
of them, and their answers arrive at ``on_news``:

1. At time 10, a client subscribes. It is a *newcomer* until it gets its first state.
2. A reports version 1 as of time 11, and B as of 12. A write that was acknowledged before 11 would
   be on one of these two, so version 1 is confirmed up to 11. The client gets it (``_welcome``).
3. A reports version 2. It is *ahead*: a quorum read of B and C could still return version 1. So
   nothing new is shown, and the key is *unsettled* (``_judge``).
4. B reports version 2 as well. Now every quorum has it, and the client gets it (``_show``). If no
   second owner had reported it within 50 ms, ``_repair`` would have sent A's record to B and C.

A *session* is the series of long polls of one subscriber, in which a number, the *handle*, stands
for each key. The base class keeps the applications' sessions: it calls ``subscribe`` and
``unsubscribe``, and after a ``mark`` it answers a poll with ``contents``.

The state that is shown is the *agreed* one, which is the median of the owners' copies. If three
owners have the versions 1, 2 and 3, it is version 2: a majority has got at least that far, and a
majority has got no further. The copies of a busy key may never agree. Then a *sample*, the merged
copies of a majority, is shown once a majority has all of it.

Rules:
    - A new subscriber gets a state that is confirmed up to its arrival, even if the key is watched
      already. So it sees the writes that it has made, or has heard of.
    - While an owner has yet to report a key that it was asked for, its answers confirm no key
      beyond the time of that question. Otherwise they would confirm the unreported key too.
    - A state is not replaced by one that is confirmed up to an earlier time. The last copy of a
      silent owner may have a value that has since been deleted, and whose tombstone has been
      collected.
    - If an owner stays ahead of the majority, its record is sent to the others, as in read repair.
      The write may have been acknowledged, with its second copy on an owner that is now gone.
    - Each answer to an application says up to which time its keys are confirmed. Keys without a
      majority are named as *behind*, so that they do not lower that time for the other keys. There
      is one exception: a key that lags only a little does lower the answer's time. A busy key
      always lags a little, and would otherwise be named as behind for ever.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from itertools import chain
from math import inf
from typing import Final

from dynamokv import limits
from dynamokv.protocol.base.effects import Effect
from dynamokv.protocol.coordinator.read_repair import repair
from dynamokv.protocol.extensions.polls.owner_polls import OwnerPolls
from dynamokv.protocol.extensions.polls.sessions import Contents, PollSession, PollSessions, is_full
from dynamokv.protocol.extensions.polls.watch import agreement
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.records import record as records
from dynamokv.records.context import seal_of
from dynamokv.records.keys import partition_of
from dynamokv.types import NodeId
from dynamokv.util.backoff import Backoff
from dynamokv.wire.messages.polls import News, Poll, PollKind

WATCHED_BYTES_MAX: Final = 256 * limits.MiB
"""A member keeps the state of each key that it watches. Once those states have more bytes than this
together, it refuses to watch further keys.
"""

REPAIR_SECONDS: Final = (0.05, 5.0)
"""How long the copies of a key may differ before they are repaired: at first, and at most. An
ordinary write reaches all owners much sooner."""


class KeyWatch:
    """One key that this member watches.

    Attributes:
        handle: its number in this member's sessions at the owners.
        groups: its owners as one group; while its partition moves, the old and the next ones.
        copies: what each owner has reported last.
        reported: for each owner, a time at which it had the copy that it has reported.
        record: the state that is shown; None before the owners have agreed on one.
        confirmed: the time up to which ``record`` is confirmed, whatever the owners report from now
            on. While the ``witnesses`` go on answering, ``_time_of`` gives a later time.
        witnesses: the owners whose copies are not ahead of ``record``.
        sample: the merged copies of a majority, taken while the copies keep differing. It is shown
            once a majority has it.
        sampled_after: the state that was shown when the sample was taken.
        subscribers: the handles under which each session gets its states.
        newcomers: the subscriptions that wait for their first state, and since when.
    """

    def __init__(self, handle: int, name: bytes, key: bytes) -> None:
        self.handle = handle
        self.name = name
        self.key = key
        self.groups: agreement.Groups = ()
        self.copies: dict[NodeId, bytes] = {}
        self.reported: dict[NodeId, float] = {}
        self.record: bytes | None = None
        self.confirmed = -inf
        self.witnesses: list[NodeId] = []
        self.sample: agreement.TimedRecord | None = None
        self.sampled_after: bytes | None = None
        self.subscribers: dict[PollSession[KeyWatch], set[int]] = {}
        self.newcomers: dict[tuple[PollSession[KeyWatch], int], float] = {}

    @property
    def owners(self) -> Iterable[NodeId]:
        """The owners of all its groups, each once."""
        return dict.fromkeys(chain(*self.groups))


class KeySessions(PollSessions[KeyWatch]):
    """The sessions of ``PollKind.KEYS``."""

    def __init__(self, state: ExtendedState) -> None:
        super().__init__(state.clock)
        self.state = state
        # The polls at the owners. Their outcomes go to ``on_news`` and ``on_session_lost``.
        self.polls = OwnerPolls(state, PollKind.REPLICAS, self)
        self._version = state.ring.version
        self._bytes = 0
        self._by_name: dict[bytes, KeyWatch] = {}
        self._by_handle: dict[int, KeyWatch] = {}
        # The keys by their owners, so that one majority of answers confirms many keys at once.
        self._by_groups: dict[agreement.Groups, dict[KeyWatch, None]] = {}
        # Up to when each owner has reported all changes of its keys.
        self._confirmed: dict[NodeId, float] = {}
        # When each owner was asked for the keys that it has not reported yet, oldest first.
        self._asked: defaultdict[NodeId, dict[int, float]] = defaultdict(dict)
        # The keys with an owner that is ahead, or without a majority of reports. The times in
        # ``_confirmed`` do not confirm these keys. The values are the time of a key's next repair,
        # and its backoff.
        self._unsettled: dict[KeyWatch, tuple[float, Backoff]] = {}
        self._starting: dict[KeyWatch, None] = {}  # the keys with newcomers
        self._repair_due = inf

    @property
    def next_deadline(self) -> float:
        return min(self.due, self.polls.due, self._repair_due)

    def flush(self, now: float) -> list[Effect]:
        if self._version != self.state.ring.version:
            self._follow_topology()
        effects = self._repair(now) if now >= self._repair_due else []
        return effects + super().flush(now) + self.polls.flush(now, self.hold)

    # --- subscribers ------------------------------------------------------------------------------

    def lacks_room(self, poll: Poll) -> str:
        bytes_max = int(WATCHED_BYTES_MAX * self.state.settings.queue_scale)
        if self._bytes <= bytes_max:
            return super().lacks_room(poll)
        return (
            f"the watched keys of the member have reached its limit of "
            f"{bytes_max // limits.MiB} MiB: watch fewer or smaller values"
        )

    def subscribe(self, session: PollSession[KeyWatch], handle: int, name: bytes) -> KeyWatch:
        watch = self._by_name.get(name)
        now = self.state.clock.monotonic()
        if watch is None:
            watch = KeyWatch(self.state.new_id(), name, self.state.ring.locate(name)[0])
            self._by_name[name] = self._by_handle[watch.handle] = watch
            self._place(watch)
        watch.newcomers[session, handle] = now
        self._starting[watch] = None
        self._ask(watch, now)
        return watch

    def unsubscribe(self, session: PollSession[KeyWatch], handle: int, watch: KeyWatch) -> None:
        if watch.newcomers.pop((session, handle), None) is None:
            watch.subscribers[session].remove(handle)
            if not watch.subscribers[session]:
                del watch.subscribers[session]
        if not watch.newcomers:
            self._starting.pop(watch, None)
            if not watch.subscribers:
                self._end(watch)

    def contents(self, session: PollSession[KeyWatch], now: float) -> Contents:
        secret = self.state.ring.record.context_key
        size = 0
        handles = []
        found = []
        seals = []
        for handle in list(session.changed):
            if is_full(size):
                break
            del session.changed[handle]
            watch = session.subjects[handle]
            record = watch.record or records.ABSENT
            handles.append(handle)
            found.append(record)
            # With this checksum, the application can use the record's vector clock in a put.
            seals.append(seal_of(records.context_bytes(record), watch.key, secret))
            size += len(record)
        confirmed, behind = self._confirmation(session, now)
        return Contents(confirmed, handles, found, seals, [*behind, *session.changed])

    def _confirmation(self, session: PollSession[KeyWatch], now: float) -> tuple[float, list[int]]:
        """Up to when the keys of a session are confirmed, and the handles of those that are not."""
        # For each set of owners, the latest time up to which a majority of them has reported.
        times = {
            groups: agreement.majority_time(self._confirmed, groups) for groups in self._by_groups
        }
        # Owners answer at least once in each hold time, the longest that a poll waits. If a group
        # of owners has had no majority of answers for two hold times, it does not lower the time
        # that this answer confirms. The group's keys are reported as behind instead.
        oldest = now - 2 * session.hold
        confirmed = min((time for time in times.values() if time >= oldest), default=oldest)
        stalled = [self._by_groups[groups] for groups, time in times.items() if time < confirmed]
        behind: list[int] = []
        for watch in dict.fromkeys(chain(self._unsettled, *stalled)):
            if session in watch.subscribers and (time := self._time_of(watch)) < confirmed:
                if time > now - session.hold / 2:  # a busy key, which is only a little behind
                    confirmed = time
                else:
                    behind += sorted(watch.subscribers[session])
        waiting = (newcomer for watch in self._starting for newcomer in watch.newcomers)
        return confirmed, behind + [handle for newcomer, handle in waiting if newcomer is session]

    # --- owners -----------------------------------------------------------------------------------

    def on_news(self, owner: NodeId, news: News, confirmed: float) -> None:
        """An owner has answered a poll with the copies that have changed, as of ``confirmed``."""
        asked = self._asked[owner]
        reported = []
        for handle, record in zip(news.handles, news.records, strict=True):
            watch = self._by_handle.get(handle)
            if watch is not None:
                if record:
                    records.check(record)
                # Equal copies share their memory.
                watch.copies[owner] = next(
                    (it for it in watch.copies.values() if it == record), record
                )
                watch.reported[owner] = confirmed
                asked.pop(handle, None)
                reported.append(watch)
        # Without keys that are ``behind``, the owner has reported all its changes. That confirms
        # its keys, but not past the oldest question for a key that it has yet to report.
        if not news.behind:
            self._confirmed[owner] = min(confirmed, next(iter(asked.values()), inf))
        for watch in reported:
            self._judge(watch)
        # A key's report may date from before a newcomer arrived. Any later answer confirms the key
        # up to a later time, even without naming it, so check all newcomers again.
        for watch in list(self._starting):
            self._welcome(watch)

    def on_session_lost(self, owner: NodeId) -> None:
        """The session at an owner has ended. Its copies count no more, until it reports again."""
        handles = self.polls.handles_at(owner)
        self._confirmed.pop(owner, None)
        # ``polls`` begins a new session with all keys. Until the owner has reported each of them,
        # ``-inf`` keeps its answers from confirming any key.
        self._asked[owner] = dict.fromkeys(handles, -inf)
        for watch in map(self._by_handle.__getitem__, handles):
            watch.copies.pop(owner, None)
            self._judge(watch)

    def _judge(self, watch: KeyWatch) -> None:
        """Find the state of a key after its copies have changed, and tell its subscribers."""
        record = agreement.agreed(watch.copies, watch.groups)  # None if the copies do not agree
        if record is not None and record != watch.record:
            times = self._times(watch, agreement.not_ahead(watch.copies, record))
            self._show(watch, record, agreement.majority_time(times, watch.groups))
        sample = watch.sample
        if sample is not None and agreement.majority_has(sample.record, watch.copies, watch.groups):
            self._use_sample(watch, sample)
        watch.witnesses = (
            [] if watch.record is None else agreement.not_ahead(watch.copies, watch.record)
        )
        # The key is settled if a majority has reported, and no owner is ahead of what is shown.
        is_complete = len(watch.witnesses) == len(watch.copies) and record in (None, watch.record)
        if is_complete and agreement.is_majority(watch.copies, watch.groups):
            self._unsettled.pop(watch, None)
            watch.sample = None
        else:
            # When copies first differ, a write is usually on its way. So take a sample only if the
            # key was unsettled already.
            if watch.sample is None and watch in self._unsettled:
                times = self._times(watch, watch.copies)
                watch.sample = agreement.sample_of(watch.copies, times, watch.groups)
                watch.sampled_after = watch.record
            self._unsettle(watch)
        if watch.newcomers:
            self._welcome(watch)

    def _use_sample(self, watch: KeyWatch, sample: agreement.TimedRecord) -> None:
        """Show the sample, which a majority now has. If the state that is shown includes the sample
        already, only advance the time up to which that state is confirmed.
        """
        watch.sample = None
        if watch.record is not None and agreement.includes(watch.record, sample.record):
            watch.confirmed = max(watch.confirmed, sample.time)
        # Show it only if nothing else was shown since it was taken. Otherwise it is dropped.
        elif watch.record is watch.sampled_after:
            self._show(watch, *sample)

    def _show(self, watch: KeyWatch, record: bytes, confirmed: float) -> None:
        """Make this the key's state, unless the present one is confirmed up to a later time."""
        if confirmed < watch.confirmed:
            return
        self._bytes += len(record) - len(watch.record or b"")
        watch.record = record
        watch.confirmed = confirmed
        # The write may not have been answered yet, so this member may still have an older cached
        # copy of the key. Drop that, or a get after this news could go back in time.
        self.state.leases.show_no_older(watch.key, record)
        if self._unsettled.pop(watch, None):
            self._unsettle(watch)  # a key that makes progress needs no repair yet
        for session, handles in watch.subscribers.items():
            for handle in sorted(handles):
                self.mark(session, handle)

    def _welcome(self, watch: KeyWatch) -> None:
        """Give each newcomer its first state, if the key is confirmed up to the newcomer's
        arrival.
        """
        confirmed = self._time_of(watch)
        for (session, handle), since in list(watch.newcomers.items()):
            if since <= confirmed:
                del watch.newcomers[session, handle]
                watch.subscribers.setdefault(session, set()).add(handle)
                self.mark(session, handle)
        if not watch.newcomers:
            del self._starting[watch]

    def _time_of(self, watch: KeyWatch) -> float:
        """Up to when a key is confirmed."""
        times = self._times(watch, watch.witnesses)
        return max(watch.confirmed, agreement.majority_time(times, watch.groups))

    def _times(self, watch: KeyWatch, owners: Iterable[NodeId]) -> dict[NodeId, float]:
        """When each of these owners had its last copy of a key."""
        return {it: max(watch.reported[it], self._confirmed.get(it, -inf)) for it in owners}

    def _unsettle(self, watch: KeyWatch) -> None:
        if watch not in self._unsettled:
            backoff = Backoff(*REPAIR_SECONDS)
            due = self.state.clock.monotonic() + backoff.take()
            self._unsettled[watch] = due, backoff
            self._repair_due = min(self._repair_due, due)

    def _repair(self, now: float) -> list[Effect]:
        """Send the merged copies of long unsettled keys to their owners, with backoff."""
        effects: list[Effect] = []
        for watch, (due, backoff) in list(self._unsettled.items()):
            if due <= now:
                self._unsettled[watch] = now + backoff.take(), backoff
                watch.sample = None  # the owners may have collected or lost the sampled record
                self._judge(watch)  # the owners have since confirmed their copies up to later times
                answers = {owner: [copy] for owner, copy in watch.copies.items()}
                effects += repair(
                    self.state, [watch.key], [agreement.merged(watch.copies.values())], answers
                )
        soonest = min((due for due, _ in self._unsettled.values()), default=inf)
        self._repair_due = max(soonest, now + REPAIR_SECONDS[0])
        return effects

    def _place(self, watch: KeyWatch) -> None:
        """Find the owners of a key. None of them has reported it yet."""
        watch.groups = self.state.ring.groups(partition_of(watch.key))
        watch.copies = {}
        watch.witnesses = []
        self._by_groups.setdefault(watch.groups, {})[watch] = None
        self._unsettle(watch)

    def _ask(self, watch: KeyWatch, since: float) -> None:
        """Have all owners report a key. Until an owner has reported it, that owner's answers
        confirm no key beyond the time ``since``.
        """
        for owner in watch.owners:
            self.polls.add(owner, watch.handle, watch.name)
            self._asked[owner].setdefault(watch.handle, since)

    def _end(self, watch: KeyWatch) -> None:
        del self._by_name[watch.name], self._by_handle[watch.handle]
        del self._by_groups[watch.groups][watch]
        if not self._by_groups[watch.groups]:
            del self._by_groups[watch.groups]
        self._unsettled.pop(watch, None)
        self._bytes -= len(watch.record or b"")
        for owner in watch.owners:
            self.polls.drop(owner, watch.handle)
            self._asked[owner].pop(watch.handle, None)

    def _follow_topology(self) -> None:
        """Partitions have moved, which ends all sessions at the owners. Ask for every key again."""
        self._version = self.state.ring.version
        for known in (self.polls, self._by_groups, self._confirmed, self._asked):
            known.clear()
        for watch in self._by_name.values():
            self._place(watch)
            self._ask(watch, -inf)
