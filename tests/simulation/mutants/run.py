"""Hunting mutants: seeds are played without a safeguard until something is found.

Knows: campaigns, mutants, processes. Must not know: what any mutant does.

Rules:
    - Seeds are those of ``make sim``, in order, with nothing turned on for the mutant's sake. Only
      what no history shows, because it costs work and nothing else, has a scenario of its own.
    - A finding counts only if the same seed finds nothing in the product as it is.
    - A mutant lives in a process that plays one seed at a time, and only while it plays it.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Iterator, Sequence
from concurrent.futures import Future, ProcessPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache
from multiprocessing import get_context
from statistics import median
from typing import Final, TextIO

from tests.simulation.campaign.many import quietly
from tests.simulation.campaign.plan import draw
from tests.simulation.campaign.run import play
from tests.simulation.mutants.absent_owners import ABSENT_OWNERS
from tests.simulation.mutants.atomic import ATOMIC
from tests.simulation.mutants.batches import BATCHES
from tests.simulation.mutants.channels import CHANNELS
from tests.simulation.mutants.clearing import CLEARING
from tests.simulation.mutants.collecting import COLLECTING
from tests.simulation.mutants.copies import COPIES
from tests.simulation.mutants.directories import DIRECTORIES
from tests.simulation.mutants.doubt import DOUBT
from tests.simulation.mutants.eviction import EVICTION
from tests.simulation.mutants.floors import FLOORS
from tests.simulation.mutants.full_disks import FULL_DISKS
from tests.simulation.mutants.growth import GROWTH
from tests.simulation.mutants.hand_over import HAND_OVER
from tests.simulation.mutants.health import HEALTH
from tests.simulation.mutants.hints import HINTS
from tests.simulation.mutants.listing import LISTINGS
from tests.simulation.mutants.liveness import LIVENESS
from tests.simulation.mutants.load import LOAD
from tests.simulation.mutants.loans import LOANS
from tests.simulation.mutants.locks import LOCKS
from tests.simulation.mutants.patch import Mutant, Trial
from tests.simulation.mutants.protocol import PROTOCOL
from tests.simulation.mutants.puts import PUTS
from tests.simulation.mutants.read_leases import READ_LEASES
from tests.simulation.mutants.removals import REMOVALS
from tests.simulation.mutants.repair import REPAIR
from tests.simulation.mutants.retries import RETRIES
from tests.simulation.mutants.ring import RING
from tests.simulation.mutants.sets import SETS
from tests.simulation.mutants.settled_keys import SETTLED_KEYS
from tests.simulation.mutants.short_path import SHORT_PATH
from tests.simulation.mutants.stopping import STOPPING
from tests.simulation.mutants.storage import STORAGE
from tests.simulation.mutants.streams import STREAMS
from tests.simulation.mutants.touch import TOUCHES
from tests.simulation.mutants.watches import WATCHES
from tests.simulation.mutants.workers import WORKERS

LOCAL_READS: Final = (*READ_LEASES, *ABSENT_OWNERS, *SETTLED_KEYS, *LOANS, *SHORT_PATH)

KINDS: Final = (
    *(PROTOCOL, PUTS, LIVENESS, HINTS, REPAIR, RING),
    CHANNELS,
    CLEARING,
    DIRECTORIES,
    FLOORS,
    FULL_DISKS,
    DOUBT,
    EVICTION,
    GROWTH,
    HAND_OVER,
    LOCAL_READS,
    REMOVALS,
    HEALTH,
    *(COLLECTING, STOPPING, STORAGE, LOAD, BATCHES, LISTINGS, TOUCHES, ATOMIC, LOCKS, RETRIES),
    *(WATCHES, COPIES, SETS, STREAMS, WORKERS),
)
MUTANTS: Final[dict[str, Mutant]] = {mutant.name: mutant for kind in KINDS for mutant in kind}

AHEAD: Final = 4
"""Seeds that each process has before it: so many may be played for nothing when one finds."""


@dataclass(frozen=True, slots=True)
class Hunted:
    """What came of one mutant.

    Attributes:
        seeds: how many it took, from the first on; or all, in vain.
        dirty: seeds among them that find something without the mutant as well.
        finding: the first of the last seed; nothing when the mutant survives.
    """

    mutant: Mutant
    seeds: int
    dirty: int
    rule: str
    finding: str
    seconds: float

    def __str__(self) -> str:
        if not self.finding:
            return f"{self.seeds:>6}  SURVIVES     {self.seconds:>7.1f} s  {self.mutant.name}"
        return f"{self.seeds:>6}  {self.rule:<11}  {self.seconds:>7.1f} s  {self.mutant.name}"


def try_seed(name: str, seed: int) -> tuple[str, str, bool]:
    """Play a seed without a safeguard: which rule is found to be broken, and how; and whether it is
    so with the safeguard, too."""
    trial = MUTANTS[name].trial
    if trial is not None:
        with MUTANTS[name].applied():
            wrong = "; ".join(trial(seed)[1])
        return ("trial", wrong, _fails_anyway(trial, seed)) if wrong else ("", "", False)
    with MUTANTS[name].applied():
        findings = play(draw(seed)).findings
    if not findings:
        return "", "", False
    return findings[0].rule.value, str(findings[0]), _fails_anyway(None, seed)


@cache
def _fails_anyway(trial: Trial | None, seed: int) -> bool:
    """Whether a seed fails with all safeguards, too. Many mutants are found by the same seeds."""
    return bool(play(draw(seed)).findings if trial is None else trial(seed)[1])


class Hunters:
    """Processes that play.

    Args:
        jobs: how many; with one it is this process.
    """

    def __init__(self, jobs: int) -> None:
        self.jobs = jobs
        self._pool: ProcessPoolExecutor | None = None

    @contextmanager
    def at_work(self) -> Iterator[Hunters]:
        """While they are there."""
        if self.jobs == 1:
            yield self
            return
        context = get_context("spawn")
        with ProcessPoolExecutor(self.jobs, mp_context=context, initializer=quietly) as pool:
            self._pool = pool
            yield self
            self._pool = None

    def hunt(self, mutant: Mutant, seeds: range) -> Hunted:
        """Play these seeds, in order, until one finds the mutant."""
        began = time.perf_counter()
        dirty = 0
        for at, (rule, finding, is_dirty) in enumerate(self._tries(mutant.name, seeds)):
            dirty += is_dirty
            if finding and not is_dirty:
                seconds = time.perf_counter() - began
                return Hunted(mutant, at + 1, dirty, rule, finding, seconds)
        return Hunted(mutant, len(seeds), dirty, "", "", time.perf_counter() - began)

    def _tries(self, name: str, seeds: range) -> Iterator[tuple[str, str, bool]]:
        if self._pool is None:
            for seed in seeds:
                yield try_seed(name, seed)
            return
        waiting: deque[Future[tuple[str, str, bool]]] = deque()
        try:
            for seed in seeds:
                waiting.append(self._pool.submit(try_seed, name, seed))
                if len(waiting) == AHEAD * self.jobs:
                    yield waiting.popleft().result()
            while waiting:
                yield waiting.popleft().result()
        finally:
            for future in waiting:
                future.cancel()


def hunt_all(mutants: Sequence[Mutant], seeds: range, jobs: int, out: TextIO) -> int:
    """Hunt them one after the other, tell, and return the exit code."""
    out.write(" seeds  broken rule     time     mutant\n")
    hunted: list[Hunted] = []
    with Hunters(jobs).at_work() as hunters:
        for mutant in mutants:
            hunted.append(hunters.hunt(mutant, seeds))
            out.write(f"{hunted[-1]}\n")
            out.flush()
    found = [each for each in hunted if each.finding]
    if found:
        took = [each.seeds for each in found]
        out.write(
            f"{len(found)} of {len(hunted)} mutants found; seeds until then: half of them within "
            f"{median(took):.0f}, all within {max(took)}\n"
        )
    dirty = sum(each.dirty for each in hunted)
    if dirty:
        out.write(f"{dirty} tries did not count: their seeds fail without a mutant as well\n")
    for each in hunted:
        if not each.finding:
            out.write(f"{each.mutant.name} survives {each.seeds} seeds: {each.mutant.rule}\n")
    return 0 if len(found) == len(hunted) else 1
