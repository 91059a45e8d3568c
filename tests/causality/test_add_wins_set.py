"""Sets against explicit histories: the real calls run on model replicas, in random orders.

The oracle has no version vectors. Each replica knows a set of writes, and each write lists all
writes that its read had seen.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from random import Random

import pytest

from dynamokv.api.plumbing.calls import NO_SEAL, Scope
from dynamokv.api.sets import calls
from dynamokv.api.sets.changes import SetChange
from dynamokv.causality.add_wins_set import RECENT_ADDS_MAX, Add, SetState, merge
from dynamokv.causality.vector_clock import EMPTY, Dot, KeyState, Version, join, update
from dynamokv.records import record as records
from dynamokv.records.context import context_in
from dynamokv.wire import messages as m

ITEMS = "abcd"
SIBLING_CAP = 3
STEPS = 60


@dataclass(eq=False)
class Operation:
    """One attempt of a change. ``ended``: the (operation, item) pairs that it takes away."""

    call: object
    added: set
    removed: set
    request: object = None
    past: frozenset = frozenset()
    ended: set = field(default_factory=set)


@dataclass(eq=False)
class Write:
    """One version. A repeated operation has several."""

    operation: Operation
    expires_ms: int


@dataclass
class Replica:
    actor: bytes
    state: KeyState = EMPTY
    known: frozenset = frozenset()


def adds_in(writes):
    return {(it.operation, item) for it in writes for item in it.operation.added}


def visible(known, now):
    """The adds that no known write has ended, and that a sibling keeps from expiring."""
    replaced = {old for write in known for old in write.operation.past}
    live = [it for it in known - replaced if not 0 < it.expires_ms <= now]
    carried = adds_in({old for write in live for old in (write, *write.operation.past)})
    return carried - {add for write in known for add in write.operation.ended}


def answer(state):
    record = records.encode(state) if state.versions else b""
    blank = m.GetDone(*[0] * len(m.GetDone._fields))
    return blank._replace(records=[record], seals=[NO_SEAL], replicas=[], has_owner=True)


def refusal_for_siblings():
    return m.PutDone(0, 0, 1, [], False, [], [b""], [m.PutError.SIBLINGS])


class History:
    """Three replicas of one key, and the changes that have read but may still write."""

    def __init__(self, seed, happened):
        self.random = Random(seed)
        self.happened = happened
        self.now = self.time = 1000
        self.scope = Scope(clock=self)
        self.replicas = [Replica(self.random.randbytes(8)) for _ in range(3)]
        self.writing = []

    def wall_ms(self):
        return self.now

    def monotonic(self):
        return 0.0

    def some_replicas(self):
        state, known = EMPTY, frozenset()
        for replica in self.random.sample(self.replicas, self.random.randint(1, 3)):
            state, known = join(state, replica.state), known | replica.known
        return state, known

    def begin(self):
        items = self.random.sample(ITEMS, self.random.randint(1, 2))
        added, removed = self.random.choices([(items, ()), ((), items), ((), None)], [5, 3, 1])[0]
        ttl = self.random.choice([None, None, 1, 3])
        call = SetChange(self.scope, "k", added, removed, ttl, None, None).run()
        next(call)
        self.read(Operation(call, set(added), set(ITEMS if removed is None else removed)))

    def read(self, operation):
        state, operation.past = self.some_replicas()
        try:
            operation.request = operation.call.send(answer(state))
            if isinstance(operation.request, float):  # a pause
                operation.request = next(operation.call)
        except StopIteration:
            return
        shown, touched = visible(operation.past, self.now), operation.added | operation.removed
        seen = adds_in(operation.past)
        operation.ended = {add for add in seen if add not in shown or add[1] in touched}
        self.writing.append(operation)

    def write(self):
        if not self.writing:
            return
        operation = self.writing.pop(self.random.randrange(len(self.writing)))
        replica, request = self.random.choice(self.replicas), operation.request
        self.time += 1
        expires_ms = self.now + request.ttl_ms if request.ttl_ms else request.expires_ms
        version = Version(Dot(replica.actor, self.time), request.values[0], False, expires_ms)
        after = update(replica.state, context_in(request.contexts[0]), version)
        if len(after.versions) > max(SIBLING_CAP, len(replica.state.versions)):
            self.happened["refused"] += 1
            operation.call.send(refusal_for_siblings())
            self.read(Operation(operation.call, operation.added, operation.removed))
            return
        replica.state = after
        replica.known |= {Write(operation, expires_ms), *operation.past}
        if self.random.random() < 0.25:
            self.happened["repeated"] += 1
            self.writing.append(operation)

    def replicate(self):
        source, target = self.random.sample(self.replicas, 2)
        target.state, target.known = join(source.state, target.state), source.known | target.known

    def wait(self):
        self.now += 700

    def lose_a_disk(self):
        self.replicas[self.random.randrange(3)] = Replica(self.random.randbytes(8))

    def collect(self):
        """Changes end within the grace period. Then equal owners drop a dead record."""
        while self.writing:
            self.write()
        for _ in range(12):
            self.replicate()
        state = self.replicas[0].state
        is_dead = state.versions and not any(it.alive(self.now) for it in state.versions)
        if is_dead and all(it.state == state for it in self.replicas):
            self.happened["collected"] += 1
            for replica in self.replicas:
                replica.state, replica.known = EMPTY, frozenset()

    def check(self):
        state, known = self.some_replicas()
        call = calls.get(self.scope, "k", None, None)
        next(call)
        with pytest.raises(StopIteration) as done:
            call.send(answer(state))
        assert done.value.value == {item for _, item in visible(known, self.now)}
        self.happened["merged"] += len(state.versions) > 1

    def run(self):
        steps = [self.begin, self.write, self.replicate, self.wait, self.lose_a_disk, self.collect]
        for step in self.random.choices(steps, [10, 12, 6, 2, 0.3, 1], k=STEPS):
            step()
            self.check()


@pytest.mark.slow
def test_sets_match_explicit_histories():
    happened = Counter()
    for seed in range(80):
        try:
            History(seed, happened).run()
        except AssertionError as error:
            raise AssertionError(f"seed {seed}") from error
    assert min(happened[it] for it in ("refused", "repeated", "collected", "merged")) >= 5


def test_the_list_of_recent_adds_is_bounded():
    ids = [bytes([number]) for number in range(2 * RECENT_ADDS_MAX)]
    state = SetState({}, {}, [])
    for id in ids:
        state = state.adding(id, [b"item"])
    assert state.recent == ids[::-1][:RECENT_ADDS_MAX]
    sides = [SetState({}, {}, ids[::2]), SetState({}, {}, ids[1::2])]
    assert merge(sides, [], {}).recent == ids[:RECENT_ADDS_MAX]


def test_a_copied_sibling_keeps_what_it_has_seen():
    """An earlier release restores the bytes of a set into a ring that has other actors."""
    old = Dot(b"old ring", 5)
    copied = SetState({b"1": Add(old, [b"tea"])}, {old.actor: old.time}, [])
    context = {b"new ring": 9}
    removed = merge([copied], [], context).without({b"tea"})
    assert not merge([copied, removed], [], context).items
