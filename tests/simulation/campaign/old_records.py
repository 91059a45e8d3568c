"""Stores that hold their ring record as a release before the previous one has written it.

The present code writes no old format. So a ring runs at the base level until it is stopped, and
each store's record and vote are rewritten just before its next member reads them. The old form is
one that is lifted to the same record again, so the checkers still know one record for each epoch.

Rules:
    - A member that has started from an old record writes the lifted one as it takes its place.
      From then on it serves its peers, even if it is not ready for calls.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import replace
from random import Random
from typing import TYPE_CHECKING, Any, Final
from unittest.mock import patch

from dynamokv.ports import Row, StorageEngine
from dynamokv.protocol.base.effects import Effect, Event
from dynamokv.protocol.membership.joining import seeker
from dynamokv.records.keys import TOPOLOGY_ROW, VOTES_ROW
from dynamokv.ring.record_codec import BASE_FORMAT, decode, encode
from dynamokv.runtime.startup import boot
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.process import Process
from dynamokv.wire import codec
from tests.simulation.campaign.findings import Rule

if TYPE_CHECKING:
    from tests.simulation.campaign.machines import Machines
    from tests.simulation.campaign.plan import Plan

RARE_STATES: Final = (
    *("old records lifted", "old records without a level", "old records with moves"),
    "old votes open",
)

_FORMS: Final = (
    (1, 0, 14),
    (2, 0, 15),
    (3, 0, 16),
    (4, 13, 17),
    (5, 15, 17),
    (6, 17, 17),
    (7, 18, 19),
)
"""The number of each old format, a level that was written in it, and its number of fields."""

_MEMBERS, _LEVEL = 9, 16
"""Positions in an encoded record."""


def founded_long_ago(plan: Plan) -> AbstractContextManager[object]:
    """Most rings that will be restarted never regroup, which the oldest formats cannot say."""
    found = seeker.founding_topology

    def held(*arguments: Any) -> Any:
        return replace(found(*arguments), regrouping_held=True)

    is_wanted = plan.upgrade == "restarted" and Random(f"{plan.seed} age").random() < 0.7
    return patch.object(seeker, "founding_topology", held) if is_wanted else nullcontext()


def old_forms(fields: list[Any]) -> Iterator[list[Any]]:
    """This record of the base level in each old format that can hold it."""
    record = decode(fields)
    for number, level, count in _FORMS:
        old = [number, *encode(record)[1:]]
        old[_LEVEL] = level
        if number < 3:
            old[_MEMBERS] = [member[:-1] for member in old[_MEMBERS]]  # without their regions
        try:
            if decode(old[:count]) == record:
                yield old[:count]
        except ValueError:
            continue  # this format was written only for rings with clear marks, or with regions


class OldRecords:
    """The old stores of one run.

    Attributes:
        due: the machines whose next start finds an old store.
    """

    def __init__(self, world: Machines) -> None:
        self._world = world
        self._random = Random(f"{world.plan.seed} old records")
        self.due: set[Machine] = set()
        self._unwatched: set[Machine] = set()  # their members have not taken their places since
        if world.plan.upgrade == "restarted":
            world.cluster.watchers.append(self._watch)

    @contextmanager
    def starting(self, machine: Machine) -> Iterator[None]:
        """A start within this block finds an old store, if one is due."""
        remembered: Callable[..., boot.Remembered] = boot.remembered

        def rewritten(engine: StorageEngine, random: Random) -> boot.Remembered:
            engine.apply([*self._old_rows(engine)], sync=True)
            self.due.remove(machine)
            self._unwatched.add(machine)
            return remembered(engine, random)

        with patch.object(boot, "remembered", rewritten) if machine in self.due else nullcontext():
            yield

    def _old_rows(self, engine: StorageEngine) -> Iterator[Row]:
        if not (stored := engine.get(TOPOLOGY_ROW)):
            return  # a newcomer, which has no record yet
        happened, old = self._world.happened, self._in_old_form(stored)
        record = decode(old)
        happened["old records lifted"] += 1
        happened["old records without a level"] += len(old) <= _LEVEL
        happened["old records with moves"] += any(record.moves)
        yield TOPOLOGY_ROW, codec.encode(old)
        if votes := engine.get(VOTES_ROW):
            version, epoch, *ballots, value = codec.decode(votes)
            if epoch and value:  # the votes of the epoch 0 elect a founder
                happened["old votes open"] += epoch == record.epoch
                value = codec.encode(self._in_old_form(value))
                yield VOTES_ROW, codec.encode([version, epoch, *ballots, value])

    def _in_old_form(self, stored: bytes) -> list[Any]:
        return self._random.choice([*old_forms(codec.decode(stored))])

    def _watch(self, process: Process, _event: Event | None, _effects: list[Effect]) -> None:
        state = process.state
        if process.machine in self._unwatched and state.ring.is_member(state.node_id):
            self._unwatched.remove(process.machine)
            stored = process.committer.newest(TOPOLOGY_ROW)
            if stored and codec.decode(stored)[0] < BASE_FORMAT:
                text = f"{process.name} serves, and an old release could still open its store"
                self._world.history.report(Rule.RELEASES, b"", text)
