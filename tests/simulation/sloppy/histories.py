"""Exact causal histories of records, hints and replies: the oracle of ``floor_trial``, for rings in
which fallback members coordinate writes."""

from __future__ import annotations

from collections import defaultdict
from itertools import combinations
from typing import Final

from dynamokv.causality.vector_clock import FLOOR, covers
from dynamokv.protocol.base import effects as e
from dynamokv.wire.stored import keys as row_keys
from dynamokv.wire.stored import record as records
from dynamokv.wire.stored.context import context_in, own_dot
from tests.simulation.floor_trial import Histories
from tests.simulation.sloppy import custody
from tests.simulation.sloppy.survival import Survival

ORDER_SECONDS: Final = 0.5
"""With exact clocks, a sibling that was written this much later than another is the newer one."""


def copy_in(key, value):
    """The name of the key and the record in a stored row or hint. Both are empty for other rows."""
    row, record = custody.copy_in(key, value)
    return row[row_keys.ROW_PREFIX_BYTES :], record


class SloppyHistories(Histories):
    """Writes are identified by their dots.

    Args:
        now: the true time, in seconds.

    Attributes:
        bits: one for each write, in the order of their creation.
        by_value: the bits of the writes with a context that have this value.
        durable: by name, the acknowledged writes.
        at_quorum: those that were acknowledged at ``QUORUM`` or above.
        has_exact_clocks: the order of siblings is checked.
        collected: by name, the writes that a dead row knew or had replaced when it was deleted.
        owners: by epoch, those of each partition.
    """

    def __init__(self, now):
        super().__init__()
        self.survival = Survival(self.writes_in, self.seen)
        self.at_quorum, self.has_exact_clocks = set(), False
        self._now, self._made_at, self._writes_in = now, {}, {}
        self.bits, self.by_value, self.owners = {}, defaultdict(int), {}
        self.durable, self.collected = defaultdict(set), defaultdict(set)
        self._unstored, self._hints = set(), defaultdict(dict)

    def made(self, dot, held, replaced, value):
        if dot in self.bits:
            self.wrong.append(f"two writes have the dot {dot}")
        super().made(dot, held, replaced, value)
        self.bits[dot] = 1 << len(self.bits)
        self._unstored.add(dot)
        self._made_at[dot] = self._now()

    def update(self, state, seen, version, own=None):
        if own and not covers(state.context, own):
            self.seen["a coordinator lacks the write of a receipt"] += 1
        self.by_value[version.value] |= 1 << len(self.bits)
        return super().update(state, seen, version, own)

    def encode_over(self, held, actor, time, value, **rest):
        self.by_value[value] |= 1 << len(self.bits)
        return super().encode_over(held, actor, time, value, **rest)

    def known_to(self, record):
        """All writes behind a record."""
        return self.history(records.context_of(record)) if record else set()

    def writes_in(self, record):
        """The versions of a record, and the writes that were replaced in it. It may know others,
        which a horizon has kept out."""
        if record not in self._writes_in:
            replaced = map(self.replaces.get, self.known_to(record))
            self._writes_in[record] = frozenset(records.dots_of(record)).union(*replaced)
        return self._writes_in[record]

    def compare(self, where, held, record):
        super().compare(where, held, record)
        dots = [it.dot for it in records.newest_first(record)] if self.has_exact_clocks else ()
        for newer, older in combinations(dots, 2):
            late = self._made_at[older] - self._made_at[newer]
            self.seen["siblings in the order of time"] += late < -ORDER_SECONDS
            if late > ORDER_SECONDS:
                self.wrong.append(f"{where} takes a write for newer that is {late:.1f} s older")

    def findings(self):
        """All that is wrong, once the ring has been repaired."""
        acknowledged = set().union(*self.durable.values())
        return [*dict.fromkeys(self.wrong + self.survival.findings(acknowledged, self.at_quorum))]

    def bits_of(self, dots):
        return sum(map(self.bits.get, dots))

    def dot_of(self, token):
        """The write whose receipt has this context."""
        return own_dot(token) or max(context_in(token).items() & self.bits, key=self.bits.get)

    def is_gone(self, dot):
        is_needed = dot in self.lasting and dot not in self.overwritten
        is_needed = is_needed and any(dot in dots for dots in self.durable.values())
        return dot.time < self.horizon and not (is_needed and self.survival.is_in_ring(dot))

    def watch(self, process, event, effects):
        self.survival.watch(process, event, effects)
        for effect in effects:
            if type(effect) is e.Write:
                state = process.state
                self.owners[state.ring.epoch] = state.ring.owners
                self.horizon = max([self.horizon, *state.horizons.adopted.values()])
                for key, value in effect.rows:
                    self._on_row(process, key, value)

    def _on_row(self, process, key, value):
        name, held = copy_in(key, process.engine.get(key))
        is_hint = not row_keys.is_data_row(key)
        if is_hint and key in self._hints[process]:
            # A delivered hint stays visible until its deletion is durable.
            held = self._hints[process][key][1]
        if record := copy_in(key, value)[1]:
            self.compare(f"{'a hint' if is_hint else 'the row'} of {process.name}", held, record)
            self.seen["hints with a floor"] += is_hint and FLOOR in records.context_of(record)
            if new := self._unstored.intersection(records.dots_of(record)):
                self._unstored -= new
                self.seen[f"coordinated by {'a fallback member' if is_hint else 'an owner'}"] += 1
                if is_hint:
                    self._check_base(process, copy_in(key, value)[0], new.pop())
        elif held and not is_hint and self.writes_in(held) <= self.survival.collected:
            self.collected[name] |= self.known_to(held) | self.writes_in(held)
            self.seen["dead rows deleted"] += 1
        if is_hint:
            self._hints[process][key] = copy_in(key, value)

    def _check_base(self, process, name, dot):
        """A fallback coordinator's write knows all hints that it has stored for the key."""
        hints = [record for it, record in self._hints[process].values() if it == name]
        missed = set().union(*map(records.dots_of, hints)) - self.knows[dot]
        if not all(map(self.is_gone, missed)):
            self.wrong.append(f"a write of {process.name} ignores its hints of {missed}")
