"""Concurrent calls at sloppy and strict levels, and the checks of their replies.

Rules:
    - A reply has the siblings of its exact causal history, and a set the items that follow from it.
    - A read sees each earlier write whose quorum overlaps its own: see ``_quorums``.
    - Fallback members count only where the caller allows it, and the reply says so.
    - A copy in memory does not count towards a quorum, because the ring has data directories.
    - Only an owner can say that a key is missing.
    - In a settled partition, a sloppy put or add succeeds if its side has enough durable members,
      with room for hints.
"""

from __future__ import annotations

from collections import defaultdict
from itertools import count
from typing import Final
from unittest.mock import patch

from dynamokv.api.calls import Scope
from dynamokv.api.sessions.scheduler import Task
from dynamokv.api.sets import calls as sets
from dynamokv.errors import Overloaded, QuorumError
from dynamokv.testing.session import LockedCluster, SimulatedScheduler
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.stored import record as records
from dynamokv.wire.stored.context import NOTHING_SEEN, token_of
from dynamokv.wire.stored.keys import name_of, partition_of
from tests.simulation.campaign.applications.sets import ITEMS, KEY
from tests.simulation.campaign.checkers.sets import Change, why_wrong

NAMES: Final = [name_of(b"", b"%d" % number) for number in range(3)]
ONCE: Final = name_of(b"", b"once")
"""The prefix of the keys that are written only once."""

BUDGET_MS: Final = 1_500
"""Long enough to give up on silent owners."""

NEEDED: Final = {Consistency.SLOPPY_QUORUM: 2, Consistency.ANY: 1}
"""The sloppy levels, and how many members each needs."""

LEVELS: Final = (
    *[Consistency.SLOPPY_QUORUM] * 6,
    *[Consistency.ANY] * 3,
    *[Consistency.QUORUM] * 2,
    *(Consistency.LOCAL_QUORUM, Consistency.ONE, Consistency.ALL),
)

LEVELS_APART: Final = (Consistency.QUORUM, Consistency.SLOPPY_QUORUM, *[Consistency.ANY] * 2)
"""Of the writes of members that are cut off."""


class Users:
    """All callers of one run. Each call is a generator that yields its requests.

    Attributes:
        sides: during a settled partition, the members of its region that each caller reaches.
        promised: by name and kind of quorum, the writes that a read with such a quorum has to see.
    """

    def __init__(self, ring, histories):
        self.ring, self.random, self.histories = ring, ring.random, histories
        self.sides, self.promised = {}, defaultdict(set)
        self._contexts = defaultdict(lambda: [b""])
        self._changes, self._open, self._schedulers, self._values = [], [], {}, 0

    def begin(self, at):
        """Start a random call in this process."""
        call = self.random.choices(
            (self.get, self.put, self.update, self.get_set, self.change_set), (3, 4, 3, 1, 4)
        )[0]
        self.start(at, call(at, self.random.choice(LEVELS)))

    def begin_write(self, at):
        """Start a random write in a process that is cut off."""
        level = self.random.choice(LEVELS_APART)
        calls = self.put_once(at, level), self.put(at, level), self.change_set(at, level)
        self.start(at, self.random.choices(calls, (3, 1, 2))[0])

    def start(self, at, call):
        def steps():
            yield from call
            self._open.remove(at)

        if at not in self._schedulers:
            self._schedulers[at] = SimulatedScheduler(LockedCluster(self.ring.cluster), at)
        self._open.append(at)
        self._schedulers[at].post(Task(self._schedulers[at], steps()).start)

    def finish(self):
        """Wait for all calls."""
        if not self.ring.comes(lambda: not any(it.alive for it in self._open), BUDGET_MS / 250):
            self.histories.wrong.append("a call has outlasted its timeout")

    def settle(self, sides):
        """A settled partition begins, or ends if there are no sides."""
        self.finish()
        for key in [key for key in self.promised if key[1] in self.sides.values()]:
            del self.promised[key]
        self.sides = sides

    # --- calls ------------------------------------------------------------------------------------

    def get(self, at, level, names=()):
        sealed = bool(names) or self.random.random() < 0.5
        names = names or self._some_names(at)
        reply = yield from self._read(at, m.GetRequest(0, 0, BUDGET_MS, level, sealed, names))
        if type(reply) is not m.GetDone or not sealed:
            return []
        contexts = [*map(token_of, reply.records, reply.seals)]
        self._keep(names, contexts)
        return contexts

    def update(self, at, level):
        names = self._some_names(at)
        if contexts := (yield from self.get(at, level, names)):
            yield from self._put(at, level, names, contexts)

    def put(self, at, level):
        """A put or a delete with earlier contexts, or with none."""
        names, age = self._some_names(at), self.random.choice((0, 1, 3, 1_000, 1_000))
        contexts = [self.random.choice(self._contexts[it][-age:]) for it in names if age]
        yield from self._put(at, level, names, contexts if any(contexts) else [])

    def put_once(self, at, level):
        """Write a new key, mostly one that this member owns. No later write hides its loss."""
        self._values += 1
        names = [ONCE + b" %d %d" % (self._values, it) for it in range(3)]
        name = next(filter(at.state.ring.owns, names), names[0])
        yield from self._put(at, level, [name], [], delete=False)
        return name in self.histories.durable

    def put_unnoticed(self, at, level):
        """Write a new key while all owners still seem to be up."""
        is_unnoticed = at.state.peers.up.issuperset(at.state.ring.member_ids)
        is_written = yield from self.put_once(at, level)
        self.histories.seen["writes before the cut is noticed"] += is_unnoticed and is_written

    def add_sibling(self, at, name=NAMES[0]):
        yield from self._put(at, Consistency.ANY, [name], [NOTHING_SEEN], delete=False)

    def fill_set(self, at, level):
        yield from self._change_set(at, level, self.random.sample(ITEMS, 1), ())

    def delete_all(self, at):
        """Empty the set and delete the busy keys, so that there are tombstones to collect."""
        yield from self._change_set(at, Consistency.QUORUM, (), None)
        for name in NAMES:
            yield from self._put(at, Consistency.QUORUM, [name], [], delete=True)

    def _put(self, at, level, names, contexts, delete=None):
        sloppy = self.random.random() < 0.9
        delete = self.random.random() < 0.15 if delete is None else delete
        self._values += 1
        values = [b"" if delete else b"value %d" % self._values] * len(names)
        request = m.PutRequest(0, 0, BUDGET_MS, level, sloppy, delete, 0, names, values, contexts)
        reply = yield from self._write(at, request)
        if type(reply) is m.PutDone:
            self._keep(names, reply.contexts)
        if sloppy and not delete:
            self._check_available(at, level, "put", None if type(reply) is m.PutDone else reply)

    def leave_a_tombstone(self, at):
        """Make the owners of the busiest key want a horizon, without writing that key."""
        name = beside_busiest(at, b"unused")
        yield m.PutRequest(0, 0, BUDGET_MS, Consistency.ONE, False, True, 0, [name], [b""], [])

    def change_set(self, at, level):
        items = self.random.sample(ITEMS, self.random.choice((1, 1, 2)))
        added, removed = self.random.choice([(items, ()), ((), items)] * 3 + [((), None)])
        yield from self._change_set(at, level, added, removed)

    def _change_set(self, at, level, added, removed):
        call = sets.Change(_scope(at), KEY, added, removed, None, level, None).run()
        error, _ = yield from self._run_on_set(at, call, Change(0, 0, added, removed))
        if added:
            self._check_available(at, level, "add", error)

    def get_set(self, at, level):
        histories = self.histories
        collected = histories.collected[_scope(at).name(KEY)]
        before = histories.bits_of(collected)
        items, saw = yield from self._run_on_set(at, sets.get(_scope(at), KEY, level, None))
        if isinstance(items, set) and saw is not None:
            histories.seen["sets read"] += 1
            changes = [it._replace(writes=histories.by_value[value]) for value, it in self._changes]
            if wrong := why_wrong(items, changes, saw | before, histories.bits_of(collected)):
                self._report(at, level, f"the set {wrong}")

    def _run_on_set(self, at, call, change=None):
        """Returns the result or the error of a call of the API, and the writes that it has read.
        Those are None if a former member has answered a read, because it may show collected items.
        """
        reply, saw, histories = None, 0, self.histories
        # A change that begins after a removal was collected has no excuse for undoing it.
        collected = histories.bits_of(histories.collected[_scope(at).name(KEY)])
        while True:
            try:
                with patch("os.urandom", self.random.randbytes):
                    request = call.send(reply)
            except StopIteration as done:
                return done.value, saw
            except (QuorumError, Overloaded) as error:
                return error, saw
            if type(request) is m.PutRequest:
                self._changes.append((request.values[0], change._replace(saw=saw | collected)))
                reply = yield from self._write(at, request)
            else:
                reply = yield from self._read(at, request)
                record = reply.records[0] if type(reply) is m.GetDone else b""
                saw = histories.bits_of(histories.known_to(record))
                if change is None and record and any(it.out_since for it in self._stores(reply)):
                    saw = None

    def read_all(self, at):
        """After the repair, a read shows the acknowledged writes that the owners have, and none
        that they replaced. ``Survival`` judges those that they lack."""
        kept = self.histories.survival.at_owners()
        for name, dots in [*self.histories.durable.items()]:
            if name.startswith(ONCE):
                continue
            self.promised[name, "ring"] = dots & kept
            request = m.GetRequest(0, 0, BUDGET_MS, Consistency.ALL, True, [name])
            if type(reply := (yield from self._read(at, request))) is not m.GetDone:
                self._report(at, Consistency.ALL, f"a read fails after the repair: {reply}")
        yield from self.get_set(at, Consistency.ALL)

    def _some_names(self, at):
        """One name, or a batch of those in its partition."""
        name = self.random.choices(NAMES, (4, 1, 1))[0]
        if self.random.random() < 0.75:
            return [name]
        return [it for it in NAMES if _partition(at, it) == _partition(at, name)]

    def _keep(self, names, contexts):
        for name, context in zip(names, contexts, strict=True):
            self._contexts[name].append(context)

    # --- checks -----------------------------------------------------------------------------------

    def _quorums(self, at, level, *, sloppy):
        """The groups of members of which a call has reached a majority: the owners in the ring,
        those in its region, and the start of the preference list on its side of a partition."""
        if level == Consistency.SLOPPY_QUORUM and at in self.sides:
            yield self.sides[at]
        if not sloppy and level in (Consistency.QUORUM, Consistency.ALL):
            yield "ring"
        if not sloppy and level in (Consistency.LOCAL_QUORUM, Consistency.SLOPPY_QUORUM):
            yield at.name[0] if len(self.ring.sizes) > 1 else "ring"

    def _write(self, at, request):
        reply, level = (yield request), request.level
        if not self._check_replicas(at, request, reply, may_be_sloppy=request.sloppy):
            return reply
        if m.PutError.CONTEXT in reply.errors:
            self._report(at, level, "a valid context is refused")
        for name, token in zip(request.names, reply.contexts, strict=True):
            if token not in (b"", NOTHING_SEEN):  # neither refused nor coalesced
                dot = self.histories.dot_of(token)
                self.histories.durable[name].add(dot)
                if level in (Consistency.QUORUM, Consistency.ALL):
                    self.histories.at_quorum.add(dot)
                for quorum in self._quorums(at, level, sloppy=reply.sloppy):
                    self.promised[name, quorum].add(dot)
        return reply

    def _read(self, at, request):
        histories, level = self.histories, request.level
        promised = {key: {*dots} for key, dots in self.promised.items() if key[0] in request.names}
        reply = yield request
        if not self._check_replicas(at, request, reply, may_be_sloppy=level in NEEDED):
            return reply
        has_owner = not self._owners(at, request, reply).isdisjoint(reply.replicas)
        histories.seen["reads without an owner"] += not has_owner
        for name, record in zip(request.names, reply.records, strict=True):
            if record:
                histories.compare(f"a read of {at.name}", b"", record)
            elif not has_owner:
                self._report(at, level, f"{name} is called missing, but no owner has answered")
            shown = set(records.dots_of(record) if record else ())
            # The context of a receipt also replaces a write that the owners never had.
            known = record and histories.known_to(record) | histories.writes_in(record)
            for quorum in self._quorums(at, level, sloppy=reply.sloppy):
                due = promised.get((name, quorum), set())
                if missed := due.difference(known, histories.collected[name]):
                    self._report(at, level, f"{name} lacks acknowledged writes: {missed}")
                if back := shown & set().union(*map(histories.replaces.get, due)):
                    self._report(at, level, f"{name} shows replaced writes: {back}")
        return reply

    def _owners(self, at, request, reply):
        """Those of the reply's epoch and the one before, in which the call may have begun."""
        partition, by_epoch = _partition(at, request.names[0]), self.histories.owners
        tables = filter(None, map(by_epoch.get, (reply.epoch - 1, reply.epoch)))
        groups = [table[partition] for table in tables]
        return {owner for it in groups for owner in (*it, *getattr(it, "next_owners", ()))}

    def _stores(self, reply):
        return [*filter(None, map(self.histories.survival.stores.get, reply.replicas))]

    def _check_replicas(self, at, request, reply, *, may_be_sloppy):
        """Returns whether the request has succeeded."""
        what, level = "writes" if type(request) is m.PutRequest else "reads", request.level
        if type(reply) is m.Failed:
            self.histories.seen[f"{what} failed: {m.FailedCode(reply.code).name}"] += 1
            return False
        self.histories.seen[f"{'sloppy' if reply.sloppy else 'strict'} {what}"] += 1
        self.histories.seen["sloppy batches"] += reply.sloppy and len(request.names) > 1
        if reply.sloppy and not may_be_sloppy:
            self._report(at, level, f"a strict call has counted fallback members: {reply}")
        counted = set(reply.replicas) - {m.FALLBACKS_FOLLOW}
        if not reply.sloppy:
            counted &= self._owners(at, request, reply)
        # In a ring that is still growing, a partition may have one owner, whose majority is one.
        table = self.histories.owners.get(reply.epoch)
        is_lone = table and len(table[_partition(at, request.names[0])]) == 1
        is_fixed = reply.sloppy and not is_lone
        if len(counted) < (NEEDED.get(level, reply.needed) if is_fixed else reply.needed):
            self._report(at, level, f"too few replicas: {reply}")
        in_memory = {it.node_id for it in self._stores(reply) if not it.is_durable}
        if what == "writes" and in_memory and len(counted - in_memory) < reply.needed > 1:
            self._report(at, level, "a copy in memory has counted towards the quorum")
        return True

    def _check_available(self, at, level, what, failure):
        if self.ring.has_small_hints:
            return
        if level in NEEDED and len(side := self.sides.get(at, ())) >= NEEDED[level]:
            self.histories.seen[f"{what}s that had to succeed"] += 1
            if failure is not None:
                self._report(at, level, f"{what} fails although it reaches {side}: {failure!r}")

    def _report(self, at, level, text):
        seconds = self.ring.cluster.now_ns / 1e9
        self.histories.wrong.append(f"{seconds:.3f} {at.name}, {Consistency(level).name}: {text}")


def beside_busiest(at, prefix):
    """The first name with this prefix in the partition of the busiest key."""
    names = (name_of(b"", b"%s %d" % (prefix, number)) for number in count())
    return next(it for it in names if _partition(at, it) == _partition(at, NAMES[0]))


def _scope(at):
    scope = Scope(budget_ms=BUDGET_MS, clock=at.clock, copies={})
    return scope.within("sets", "keep_all", None, None, None)


def _partition(at, name):
    return partition_of(at.state.ring.locate(name)[0])
