"""The operations of an ordinary week, and how they are drawn."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from random import Random

HOSTS_MAX = 12
CRASH_SHARE = 0.3


class Kind(StrEnum):
    DRAIN = "drain"
    SURGE = "surge"
    BLUE_GREEN = "blue-green"
    SCALE = "scale"
    RECYCLE = "recycle"
    RELOAD = "reload"
    RESTART_ALL = "restart of all"


@dataclass(frozen=True)
class Crash:
    """SIGKILL for a random host, ``after`` that many seconds of an operation; if that is negative,
    before it. The host, or its replacement, starts ``down`` seconds later."""

    after: float
    down: float
    keeps_disk: bool


@dataclass(frozen=True)
class Operation:
    """``hosts`` is the number of hosts that it affects; for ``SCALE``, the number afterwards."""

    kind: Kind
    hosts: int
    keeps_disks: bool = False
    crash: Crash | None = None

    def __str__(self) -> str:
        disks = "kept" if self.keeps_disks else "thrown away"
        beside = f", beside {self.crash}" if self.crash else ""
        return f"{self.kind} ({self.hosts} hosts, disks {disks}){beside}"


def draw(random: Random, hosts: int, *, leaves: bool, hosts_max: int = HOSTS_MAX) -> Operation:
    """An operation for a site of this size. Unless it ``leaves``, which is ``leave_on_exit``,
    its operator has promised to keep the disks. Nobody throws all disks away at once."""
    kinds = [Kind.DRAIN, Kind.DRAIN, Kind.RECYCLE, Kind.RELOAD, Kind.RESTART_ALL]
    sizes = [size for size in range(1 if leaves else hosts, hosts_max + 1) if size != hosts]
    if sizes:
        kinds += [Kind.SCALE] * (4 if leaves else 1)
    if leaves and hosts < hosts_max:
        kinds.append(Kind.SURGE)
    if leaves and 2 * hosts <= hosts_max:
        kinds += [Kind.BLUE_GREEN] * 2
    kind = random.choice(kinds)
    crash = None
    if random.random() < CRASH_SHARE:
        after = random.choice((-10, -1, 0.1, 1, 5, 20)) * random.random()
        crash = Crash(round(after, 3), round(random.uniform(1, 20), 1), random.random() < 0.5)
    if kind is Kind.SCALE:
        # Most sites are small, and so are the rings that have no host to spare.
        (size,) = random.choices(sizes, [1 / max(size - 5, 1) for size in sizes])
        return Operation(kind, size, not leaves or random.random() < 0.3, crash)
    if kind is Kind.DRAIN:
        keeps = not leaves or hosts == 1 or random.random() < 0.3
        return Operation(kind, min(hosts, random.randint(1, 4)), keeps, crash)
    if kind is Kind.SURGE:
        return Operation(kind, min(hosts, random.randint(1, 3)), False, crash)
    return Operation(kind, hosts, kind is not Kind.BLUE_GREEN, crash)
