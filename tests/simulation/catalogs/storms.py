"""Network faults that strike in the middle of a call, and end by themselves or with the call."""

from __future__ import annotations

from collections.abc import Callable
from itertools import product
from random import Random
from typing import Final

from dynamokv.testing import Ring
from dynamokv.testing.simulation.schedule import nanoseconds

FAULTS: Final = ("lost frames", "disordered frames", "members cut off", "callers cut off")

DELAY_SECONDS_MAX: Final = 0.02
"""Until a storm begins. A call with several requests takes about as long."""

SECONDS: Final = (0.05, 1.5, 8.0)
"""How long one lasts: less than a retransmission, than the failure detector, or than a timeout."""


class Storms:
    """Those of one ring. At most one is under way.

    Attributes:
        calm_since: the virtual time at which the last one was ended.
    """

    def __init__(self, ring: Ring, random: Random, note: Callable[[str, object], None]) -> None:
        self._ring, self._random, self._note = ring, random, note
        self._present: object = None
        self.calm_since = -float("inf")

    def begin(self, caller: str) -> None:
        """Let one strike soon, during a call of the process with this address."""
        if self._present:
            return
        self._present = storm = object()
        self.calm_since = float("inf")
        random, cluster = self._random, self._ring.cluster
        fault, seconds = random.choice(FAULTS), random.choice(SECONDS)

        def strike() -> None:
            if self._present is storm:
                self._note(fault, f"for {seconds} s")
                self._strike(fault, caller)

        def end() -> None:
            if self._present is storm:
                cluster.network.heal()

        delay = random.random() ** 2 * DELAY_SECONDS_MAX
        cluster.schedule.after(nanoseconds(delay), strike)
        cluster.schedule.after(nanoseconds(delay + seconds), end)

    def end(self) -> None:
        """End any storm, and wait until all processes reach each other."""
        if self._present:
            self._present = None
            self._ring.heal()
            self.calm_since = self._ring.seconds

    def _strike(self, fault: str, caller: str) -> None:
        network, random = self._ring.cluster.network, self._random
        members = [it.address for it in self._ring]
        if fault == "lost frames":
            network.drop.share = random.choice((0.05, 0.3))
        elif fault == "disordered frames":
            network.duplicate.share = network.reorder.share = 0.3
        else:
            one = caller if fault == "callers cut off" else random.choice(members)
            others = [it for it in (*members, caller) if it != one]
            # In one direction only, requests arrive and their answers are lost.
            for other, way in product(others, random.choice(((1,), (-1,), (1, -1)))):
                network.cuts[(one, other)[::way]] = None
            network.review()
