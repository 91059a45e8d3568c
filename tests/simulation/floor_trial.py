"""Short seeded rings whose contexts get floors, checked against exact causal histories.

The faults are those of ``collecting_trial``: hints, late frames, old disks, members in doubt and
replaced ones. Members also take new actors all the time, and callers write with old contexts.

The oracle knows no floor. It keeps, for each write, the set of all writes that its coordinator knew
and the set that it replaced. Every record that any member stores must have the siblings that these
sets give. The one exception: below a horizon, a version may be missing that the owners have agreed
to be gone, because it is dead, was replaced, or was never acknowledged.
"""

from __future__ import annotations

from collections import Counter
from contextlib import contextmanager
from unittest.mock import patch

from dynamokv.causality.vector_clock import FLOOR, Dot, dot_entry, update
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.coordinator import new_versions
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from dynamokv.wire.messages import atomic
from dynamokv.wire.stored import record as records
from dynamokv.wire.stored.context import token_of
from dynamokv.wire.stored.keys import atomic_name, is_data_row
from tests.simulation.collecting_ring import BUDGET_MS, NAMES
from tests.simulation.collecting_trial import Trial

COUNTER = atomic_name(b"", b"counter")
LEVELS = (Consistency.ONE, Consistency.QUORUM, Consistency.ALL)

encode_over = records.encode_over


class Histories:
    """The oracle. It takes the place of the ``Ledger`` of a collecting ring.

    Attributes:
        knows, replaces: for each write, the writes that its record knew, and those it replaced.
        lasting: the value of each write that is no tombstone and does not expire.
    """

    def __init__(self):
        self.knows, self.replaces, self.lasting = {}, {}, {}
        self.acknowledged, self.overwritten = set(), set()
        self.horizon = 0
        self.wrong, self.seen = [], Counter()

    @contextmanager
    def recording(self):
        """Meanwhile, the oracle hears of each new version."""
        with (
            patch.object(new_versions, "update", self.update),
            patch.object(records, "encode_over", self.encode_over),
        ):
            yield

    def history(self, context):
        """All writes behind a context. Each entry but the floor is a dot, or a dot entry."""
        return set().union(*[self.knows[it] for it in context.items() if it[0] != FLOOR])

    def made(self, dot, held, replaced, value):
        self.knows[dot], self.replaces[dot] = {dot} | self.history(held) | replaced, replaced
        self.overwritten |= replaced
        if value:
            self.lasting[dot] = value

    def update(self, state, seen, version, own=None):
        replaced = self.history(state.context if seen is None else seen)
        replaced |= {own} & {it.dot for it in state.versions}
        self.made(version.dot, state.context, replaced, not version.expires_ms and version.value)
        if own:
            # The write is replaced even if it is unknown here. What it knew stays unknown.
            self.replaces[version.dot] = replaced | {own}
            self.overwritten.add(own)
            self.knows.update(dict.fromkeys(dot_entry(own).items(), frozenset()))
        return update(state, seen, version, own)

    def encode_over(self, held, actor, time, value, *, tombstone, expires_ms):
        context = records.context_of(held) if held else {}
        self.made(Dot(actor, time), context, self.history(context), not expires_ms and value)
        return encode_over(held, actor, time, value, tombstone=tombstone, expires_ms=expires_ms)

    def is_gone(self, dot):
        is_needed = self.lasting.get(dot) in self.acknowledged and dot not in self.overwritten
        return dot.time < self.horizon and not is_needed

    def watch(self, process, _event, effects):
        for effect in effects:
            if type(effect) is e.Write:
                self.horizon = max([self.horizon, *process.state.horizons.adopted.values()])
                for key, record in effect.rows:
                    if is_data_row(key) and record is not None:
                        self.compare(process.name, process.engine.get(key), record)

    def compare(self, where, held, record):
        """Check the siblings of a record that takes the place of ``held``."""
        before, dots = set(records.dots_of(held) if held else ()), set(records.dots_of(record))
        context = records.context_of(record)
        history = self.history(context)
        siblings = (history | before).difference(*map(self.replaces.get, history))
        if false := dots - siblings:
            self.wrong.append(f"{where} has replaced versions: {false}")
        if lost := [dot for dot in siblings - dots if not self.is_gone(dot)]:
            self.wrong.append(f"{where} has dropped siblings: {lost}")
        self.seen["records"] += 1
        self.seen["with a floor"] += FLOOR in context
        self.seen["with siblings below it"] += any(it.time <= context.get(FLOOR, 0) for it in dots)

    # --- what the ring asks its ledger ------------------------------------------------------------

    def asks(self, request):
        self.asked = request

    def told(self):
        self.acknowledged.update(filter(None, self.asked.values))

    @property
    def replaced(self):
        return {value for dot, value in self.lasting.items() if dot in self.overwritten}

    def returned(self, _shown):
        """``compare`` has looked for those."""
        return set()


class FloorTrial(Trial):
    """A collecting trial with many actors, siblings and an atomic counter."""

    def __init__(self, seed):
        super().__init__(seed)
        self.ledger = Histories()
        self.cluster.watchers[:] = [self.ledger.watch]
        self.contexts = {name: [] for name in NAMES[:2]}
        self.count = 0

    def write(self):
        for _ in range(self.random.randint(1, 8)):
            if not (ready := [it for it in self.members() if it.ready]):
                return False
            for member in ready:
                if self.random.random() < 0.7:
                    member.state.dots.take_new_actor(regained=True)
            call = self.random.choices((self.overwrite, self.update, self.increment), (1, 4, 1))[0]
            call(self.random.choice(ready), self.random.choice(NAMES[:2]))
        return True

    def overwrite(self, at, name):
        self.put(at, name, self.random.choice(LEVELS))

    def update(self, at, name):
        """A put with the context of a read that is made now, or of any earlier read or put."""
        random, contexts = self.random, self.contexts[name]
        read = self.ask(at, m.GetRequest(0, 0, BUDGET_MS, random.choice(LEVELS), True, [name]))
        if type(read) is m.GetDone:
            contexts.append(token_of(read.records[0], read.seals[0]))
        if not contexts:
            return
        self.writes += 1
        context = random.choice(contexts[-random.choice((1, 1, 3, 1000)) :])
        value, ttl_ms = b"value %d" % self.writes, random.choice((0, 0, 0, 200))
        fields = random.choice(LEVELS), True, False, ttl_ms, [name], [value], [context]
        done = self.ask(at, m.PutRequest(0, 0, BUDGET_MS, *fields))
        if type(done) is m.PutDone and not any(done.errors):
            contexts += done.contexts
            self.ledger.acknowledged |= set() if ttl_ms else {value}

    def increment(self, at, _name):
        token = atomic.dated_token(at.clock.wall_ms(), self.random.randbytes(atomic.UNIQUE_BYTES))
        fields = atomic.Action.INCREMENT, atomic.increment(1, 0), atomic.ANY_VERSION, 0, False
        request = atomic.AtomicRequest(0, 0, BUDGET_MS, [COUNTER], *fields, token, False)
        if type(done := self.ask(at, request)) is atomic.AtomicDone:
            before, self.count = self.count, atomic.integer_in(done.content)
            if self.count <= before:
                self.ledger.wrong.append(f"the counter went from {before} to {self.count}")

    def ask(self, at, request):
        ticket = at.request(request)
        self.cluster.wait(lambda: ticket in at.replies or not at.alive, 1.0)
        return at.replies.get(ticket)


def played(seed):
    """How many records of each kind were checked, and what was wrong."""
    trial = FloorTrial(seed)
    oracle = trial.ledger
    with oracle.recording():
        wrong = trial.play()
    return oracle.seen, [*oracle.wrong[:3], *wrong]
