"""What one case has cost in each store, and the table of all cases."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from statistics import geometric_mean
from typing import Final

from benchmarks.harness.report import shown
from benchmarks.workloads.features.scene import INTERFACES, Case

OURS: Final = "dynamokv"
OTHER: Final = "revision"
REDIS: Final = "redis"

COLUMNS: Final = (
    *INTERFACES,
    "a call, us",
    "Redis, us",
    "worst",
    "must",
    "aim",
    "other's",
    "/ other",
)
NAME_WIDTH: Final = 30


def redis_interface(interface: str) -> str:
    """Redis has only clients."""
    return interface.replace("member", "client")


@dataclass(frozen=True, slots=True)
class Outcome:
    """``costs``: the microseconds of CPU time of a call, by store and interface."""

    case: Case
    costs: Mapping[str, Mapping[str, float]]

    def over_redis(self, store: str = OURS) -> dict[str, float]:
        redis = self.costs[REDIS]
        return {it: cost / redis[redis_interface(it)] for it, cost in self.costs[store].items()}

    def worst(self, store: str = OURS) -> float | None:
        return max(self.over_redis(store).values(), default=None)

    def worst_interface(self) -> str:
        """Empty if the case was played through none."""
        ratios = self.over_redis()
        return max(ratios, key=ratios.__getitem__, default="")

    def over_other(self) -> float | None:
        """The geometric mean of the interfaces, which is steadier than any one of them."""
        ours, theirs = self.costs[OURS], self.costs[OTHER]
        ratios = [ours[it] / theirs[it] for it in ours if it in theirs]
        return geometric_mean(ratios) if ratios else None

    def line(self, goal: Iterable[float | None]) -> str:
        ratios, worst = self.over_redis(), self.worst_interface()
        cells = (
            *map(ratios.get, INTERFACES),
            self.costs[OURS].get(worst),
            self.costs[REDIS].get(redis_interface(worst)),
            self.worst(),
            *goal,
            self.worst(OTHER),
            self.over_other(),
        )
        return _aligned(self.case.name, ("-" if it is None else shown(it) for it in cells))


def heading() -> str:
    return _aligned("CPU time / Redis's", COLUMNS)


def _aligned(name: str, cells: Iterable[str]) -> str:
    widths = (max(len(column), 5) for column in COLUMNS)
    return "  ".join([name.ljust(NAME_WIDTH), *map(str.rjust, cells, widths)])
