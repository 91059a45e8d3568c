"""One seed: calls go on through rounds of faults, on the rings of ``sloppy``.

Between rounds the ring is mostly whole for a while, so that it collects tombstones and folds the
shares of counters. Limits are drawn small, so that a few keys and seconds reach them.
"""

from __future__ import annotations

from contextlib import ExitStack
from typing import Final
from unittest.mock import patch

from dynamokv import limits
from dynamokv.api.calls import Scope
from dynamokv.protocol import router
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.coordinator import counters
from dynamokv.testing.simulation.memory import MemoryDisk
from dynamokv.testing.simulation.schedule import MILLISECOND, SECOND
from dynamokv.wire import messages as m
from dynamokv.wire.stored import record as records
from dynamokv.wire.stored.counters import CounterParts, is_counter_row
from dynamokv.wire.stored.keys import is_data_row
from tests.simulation.campaign.machines import is_at_rest
from tests.simulation.collecting_ring import HEAL_SECONDS
from tests.simulation.ordered.users import BUCKET, COUNTERS, PARTITION_KEYS, SORT_KEYS, OrderedUsers
from tests.simulation.sloppy.custody import copy_in, owners_in
from tests.simulation.sloppy.run import SETTLE_SECONDS, SloppyTrial, _floors_above

SIZES: Final = (*[(3,)] * 3, *[(4,)] * 4, *[(5,)] * 2, (3, 3), (3, 3))
"""Members in each region."""

CIRCUMSTANCES: Final = ("in a client", "in a split", "during a move", "with regions")

RARE_STATES: Final = (
    *(f"{what} {it}" for what in ("ranges", "increments") for it in CIRCUMSTANCES),
    *("items that had to be shown", "items that had to be gone", "keys listed but not shown"),
    *("pages of dead rows only", "ranges that failed halfway", "ranges listed alone"),
    *("ranges asked of an owner in doubt", "items collected", "counters collected"),
    *(f"increments that were {it}" for it in ("refused", "expired", "reset", "left out before")),
    *("increments that had to count", "uncertain increments that counted", "resets: uncertain"),
    *("shares of a fallback member", "shares folded", "shares with an offset", "concurrent bases"),
    *("concurrent resets", "clears: acknowledged", "struck: join", "struck: leave"),
)

_SCOPE: Final = Scope().within(BUCKET, None, None, None, None)
_ITEM: Final = _SCOPE.ordered(PARTITION_KEYS[0]).name("any")


class OrderedTrial(SloppyTrial):
    """All members have disks, and none is removed, so no acknowledged write may be lost."""

    def __init__(self, seed):
        super().__init__(seed)
        self.sizes = dict(zip("ab", self.random.choice(SIZES), strict=False))
        self.remove_after = self._settings["remove_after"] = 0.0
        self._settings["partitions"] = self.random.choice((1, 1, 2))
        self.seen, self.wrong = self.histories.seen, self.histories.wrong
        # This only follows the members for the operators. Its verdicts need exact histories.
        self.survival.writes_in = lambda _record: set()
        self.cluster.watchers[:] = [self._watch]
        self._target, self._dots = _ITEM, set()

    def play(self):
        """Returns what was wrong."""
        random = self.random
        with self._small_limits():
            self.form()
            skew_ms = max(-it.clock.offset_ms for it in self.machines)
            self.users = OrderedUsers(self, (skew_ms + 2) / 1000)
            self.users.start(self.clients[0], self.users.put, keys=random.sample(SORT_KEYS, 14))
            self.call(10)
            rounds = [self.split_round, self.change_round, self.doubt_round, self.lease_round]
            rounds += [self.stale_round, self.change_round, self.fallback_round, self.fold_round]
            for play_round in random.sample(rounds, 4):
                self.users.busiest = random.choices(COUNTERS, (1, 2, 1))[0]
                self._target = random.choice((_ITEM, self._busiest_counter()))
                self.note(play_round.__name__)
                play_round()
                self.return_all()
                self.call(6)
                if random.random() < 0.6 and self.settle(1.5):
                    self.cluster.run(random.choice((0.0, 1.0)))
                    self.call(6)
            if not self.settle(HEAL_SECONDS):
                self.wrong.append(f"not repaired after {HEAL_SECONDS} s")
        return self.wrong

    def _small_limits(self):
        def list_alone(*arguments, real=router.list_alone):
            self.seen["ranges listed alone"] += 1
            return real(*arguments)

        choice, stack = self.random.choice, ExitStack()
        rests = {"REST_MIN_MS": choice((20, 200, 1_000)), "REST_MAX_MS": 1_000}
        stack.enter_context(patch.multiple(counters, **rests))
        stack.enter_context(patch.object(limits, "RANGE_ROWS_MAX", choice((2, 4, 7, 1_024))))
        stack.enter_context(patch.object(router, "list_alone", list_alone))
        stack.enter_context(_floors_above(choice((1, 1, 3, 6))))
        return stack

    def settle(self, seconds):
        """Whether the ring becomes whole and idle in time. Everything is then read."""
        self.return_all()
        self.users.finish()
        if is_settled := self.comes(lambda: self._is_idle() and self.is_whole(), seconds):
            self.users.settle(self.random.choice(self.members()))
        return is_settled

    def _busiest_counter(self):
        return _SCOPE.counters().name(self.users.counter(self.users.busiest))

    def _is_idle(self):
        """No write is under way, and each restart has been noticed."""
        return not any(
            it.state.reader.staged
            or it.core.pending.operations
            or it.state.peers.unheard
            or it.state.features.awaited
            for it in self.members()
        )

    def owners(self, _name=None):
        """Those of the item or counter at which this round's faults aim."""
        return super().owners(self._target)

    def _add(self, region="", **settings):
        if settings.get("durable", True):
            super()._add(region, **settings)

    # --- rounds -----------------------------------------------------------------------------------

    def split_round(self):
        self.strike({self.split: 4, self.cut_off_an_owner: 3, self.cut_one_way: 1})
        self.call(14)
        self.strike({self.restart: 4, self.mend_one: 1, self.split: 1, self.cut_off_an_owner: 3})
        self.call(14)

    def change_round(self):
        _ = self.strike({self.join: 1, self.leave: 2}) or self.strike({self.join: 1})
        self.comes(lambda: not is_at_rest(self.survival.topology), 2.0)
        self.call(10)
        self.strike({self.restart: 1, self.split: 1, self.cut_off_an_owner: 1})
        self.call(12)

    def stale_round(self):
        """An owner misses puts and deletes, and lists before its slow disk has caught up."""
        self._target, users = _ITEM, self.users
        if len(owners := [it for it in self.owners() if it in self.callers()]) < 2:
            return
        behind, writer = self.random.sample(owners, 2)
        users.start(writer, users.put, keys=self.random.sample(SORT_KEYS, 8))
        self.cluster.run(0.1)
        self._cut_off(behind)
        for call in (users.put, users.put, users.put, users.delete, users.delete, users.reset):
            users.start(writer, call)
        users.finish()
        behind.machine.commit_latency.set(200 * MILLISECOND, 300 * MILLISECOND)
        self.network.heal()
        for _ in range(8):
            users.start(behind, users.page)
        self.call(8)
        behind.machine.commit_latency.set(MILLISECOND // 10, 5 * MILLISECOND)

    def doubt_round(self):
        """One owner misses writes, and another loses them. Then the two are on one side."""
        if not self.settle(2.0):
            return
        behind, victim, *rest = self.random.sample(owners := self.owners(), len(owners))
        before = {key: it for key, it in victim.machine.disk.rows.items() if is_data_row(key)}
        self._cut_off(behind)
        for call in (self.users.put, self.users.delete, self.users.increment):
            self.users.start(victim, call)
        self.users.start(victim, self.users.put_and_tell, reader=rest[0])
        self.users.finish()
        machine = self.cluster.kill(victim)
        own = {key: it for key, it in machine.disk.rows.items() if not copy_in(key, it)[1]}
        machine.disk = MemoryDisk(own | before)
        machine.disk.forgot = True
        self.users.lose_a_copy()
        self._cut_off(behind, victim)
        self.cluster.start(machine)
        machine.disk.forgot = False
        for _ in range(3):
            self.call(4)
            self.users.start(behind, self.users.read_newest)

    def lease_round(self):
        """An owner that reads much has a slow disk, and is then cut off, while others write."""
        self._target = _ITEM
        if len(owners := [it for it in self.owners() if it in self.callers()]) < 2:
            return
        holder, writer = self.random.sample(owners, 2)
        for _ in range(5):
            self.users.start(holder, self.users.page)
            self.cluster.run(0.15)
        holder.machine.commit_latency.set(100 * MILLISECOND, 150 * MILLISECOND)
        self.users.start(writer, self.users.put_and_tell, reader=holder)
        self.call(8)
        holder.machine.commit_latency.set(MILLISECOND // 10, 5 * MILLISECOND)
        self.cluster.run(0.4)
        self._cut_off(holder)
        self.users.start(writer, self.users.put_and_tell, reader=holder)
        if self.random.random() < 0.6:
            self._oversleep(holder)
        self.call(10)

    def _oversleep(self, holder):
        """After a pause that outlasts its lease, a member serves a call before its timers."""
        self.cluster.pause(holder, frozen=False)
        self.cluster.run(0.7)
        missed = [*holder.waiting]
        holder.waiting.clear()
        self.cluster.resume(holder)
        self.users.start(holder, self.users.read_newest)
        self.cluster.run(0.001)
        for action in missed:
            holder.do(action)

    def fallback_round(self):
        """A member, if possible no owner, counts in two splits, and delivers its hints between."""
        self._target = self._busiest_counter()
        members = [it for it in self.callers() if it not in self.clients]
        apart = [it for it in members if it not in self.owners()] or members[:1]
        for _ in range(2 if apart else 0):
            self._cut_off(*apart)
            self.cluster.run(self.network.notice_ns / SECOND + SETTLE_SECONDS)
            for level in ("ANY", "SLOPPY_QUORUM", "ANY"):
                self.users.start(self.random.choice(apart), self.users.increment, level)
                self.call(2)
            self.return_all()
            self.call(self.random.choice((3, 8)))

    def fold_round(self):
        """Shares rest until a horizon passes them. Then all owners fold at once, or one resets."""
        random, users = self.random, self.users
        for share_of_resets in (0.0, 0.1, 0.4):
            self._target = self._busiest_counter()
            if random.random() < 0.5:
                self.strike({self.cut_off_an_owner: 2, self.restart: 1})
            for _ in range(2):
                for at in (it for it in self.owners() if it in self.callers()):
                    call = users.reset if random.random() < share_of_resets else users.increment
                    users.start(at, call, random.choice(("ONE", "QUORUM")))
                self.cluster.run(0.04)
            self.settle(0.5)
            self.cluster.run(random.choice((0.3, 1.2, 1.2)))

    def cut_off_an_owner(self):
        """The last one to be cut off is back at once, so that a quorum has a stale owner."""
        self._cut_off(self.random.choice(self.owners() or self.members()))
        return True

    def _cut_off(self, *members):
        apart = [it.address for it in members]
        others = [it.address for it in (*self.machines, *self.clients) if it.address not in apart]
        self.note(f"cut off: {apart}")
        self.network.heal()
        self.network.partition(apart, others)

    # --- rare states ------------------------------------------------------------------------------

    def circumstances(self, at):
        is_moving = any(self.survival.topology.moves)
        facts = at in self.clients, self.network.cuts, is_moving, len(self.sizes) > 1
        return [name for name, holds in zip(CIRCUMSTANCES, facts, strict=True) if holds]

    def _watch(self, process, event, effects):
        self.survival.watch(process, event, ())
        if type(getattr(event, "message", None)) is m.FetchRange:
            is_in_doubt = bool(process.state.health.doubt.partitions)
            self.seen["ranges asked of an owner in doubt"] += is_in_doubt
        for effect in effects:
            for key, value in effect.rows if type(effect) is e.Write else ():
                row, record = copy_in(key, value)
                if record and is_counter_row(row):
                    self._on_counter(record, is_hint=row != key)
                elif value is None and is_data_row(key):
                    is_owner = process.state.node_id in owners_in(process.state.ring.topology, key)
                    what = "counters" if is_counter_row(key) else "items"
                    self.seen[f"{what} collected"] += is_owner

    def _on_counter(self, record, *, is_hint):
        new = {*records.dots_of(record)} - self._dots
        self._dots |= new
        parts, seen = CounterParts.of(record), self.seen
        seen["shares of a fallback member"] += is_hint and any(it.dot in new for it in parts.shares)
        seen["shares folded"] += any(it.dot in new and of.total for it, of in parts.bases.items())
        seen["shares with an offset"] += any(map(parts.offset_of, parts.shares))
        seen["concurrent bases"] += len({it.dot.actor for it in parts.bases}) > 1
        seen["concurrent resets"] += len(parts.resets) > 1
