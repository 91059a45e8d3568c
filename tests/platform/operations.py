"""The operations of an ordinary week, the accidents of a year, and how they are drawn."""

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

    CLONE = "scale-out from an image"
    OLD_IMAGE = "scale-out from an outdated image"
    ROLL_BACK = "restart from an outdated image"
    RECOVER = "return of hosts that were recovered away"
    CALL_OFF = "scale-out that is called off"
    EMPTY_HOST = "empty hosts beside a reboot of all"
    NO_DNS = "new workers while DNS fails"
    SOME_DNS = "new workers while DNS shows some hosts"
    STRANGER = "stranger at an address"
    STREAM = "stop with an open stream"


ACCIDENTS = tuple(Kind)[tuple(Kind).index(Kind.CLONE) :]
RESIZING = (Kind.SCALE, Kind.CLONE, Kind.OLD_IMAGE, Kind.RECOVER, Kind.EMPTY_HOST, Kind.STREAM)


@dataclass(frozen=True)
class Crash:
    """SIGKILL for a random host, ``after`` that many seconds of an operation; if that is negative,
    before it. The host, or its replacement, starts ``down`` seconds later."""

    after: float
    down: float
    keeps_disk: bool


@dataclass(frozen=True)
class Operation:
    """``hosts`` is the number of hosts that it affects; if it is ``RESIZING``, the number
    afterwards."""

    kind: Kind
    hosts: int
    keeps_disks: bool = False
    crash: Crash | None = None

    def size_after(self, size: int) -> int:
        return self.hosts if self.kind in RESIZING else size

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
    crash = _draw_crash(random)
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


def draw_accident(
    random: Random, hosts: int, *, leaves: bool, hosts_max: int = HOSTS_MAX
) -> Operation:
    """An accident for a site of this size, as in ``draw``.

    Most have no crash beside them, because no rule could help then: a clone of a host that is down
    is that host, and an empty host that DNS shows only itself is a first deploy."""
    more = min(random.randint(1, 2), hosts_max - hosts)
    keeps = not leaves or hosts == 1 or random.random() < 0.3
    possible = [
        Operation(random.choice((Kind.NO_DNS, Kind.SOME_DNS)), hosts, True),
        Operation(Kind.STRANGER, 1, keeps, _draw_crash(random)),
        Operation(Kind.STREAM, random.randint(1, hosts) if leaves else hosts, keeps),
    ]
    if hosts > 1:
        replaced = random.choice((0, min(2, hosts - 1, hosts_max - hosts)))
        possible += [Operation(Kind.ROLL_BACK, 1, True)]
        possible += [Operation(Kind.RECOVER, hosts + replaced, keeps or not replaced)]
    if more:
        possible += [Operation(kind, hosts + more, True) for kind in (Kind.CLONE, Kind.OLD_IMAGE)]
        possible += [Operation(Kind.EMPTY_HOST, (1 if leaves else hosts) + more, True)]
    if more and leaves:
        possible += [Operation(Kind.CALL_OFF, more, crash=_draw_crash(random))]
        possible += [Operation(Kind.CALL_OFF, more, random.random() < 0.5)]
    return random.choice(possible)


def _draw_crash(random: Random) -> Crash | None:
    if random.random() >= CRASH_SHARE:
        return None
    after = random.choice((-10, -1, 0.1, 1, 5, 20)) * random.random()
    return Crash(round(after, 3), round(random.uniform(1, 20), 1), random.random() < 0.5)
