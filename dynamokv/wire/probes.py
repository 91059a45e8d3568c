"""Messages of the failure detector: SWIM probes, with updates about members attached.

Each message ends with six parallel lists, one item for each update. The update about the sender
comes first, so every message has at least one. ``protocol.failure_detector.gossip`` defines their
meaning.

Rules: those of ``wire.messages``.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Final, TypeAlias

from dynamokv.classes import NamedTuple

BOOT_MS_MAX = (1 << 44) - 1
"""The milliseconds of a hybrid time have 44 bits."""

COUNTER_MAX = (1 << 32) - 1
"""At a thousand increments a second, a member reaches this in fifty days. Then it continues with
the next boot time."""

DISK: Final = bytes(16)
"""The accuser in the update of a member that reports itself as slow because its disk refuses
writes. Earlier releases pass it on, and only see that the member is slow."""


class ProbedState(IntEnum):
    """State of a member in an update. For one incarnation the greater state wins. Append only."""

    ALIVE = 0
    """Reported by the member itself."""

    SLOW = 1
    """Reported by the member itself: its event loop lags, or its disk refuses writes."""

    SUSPECT = 2
    """It answered neither a direct probe nor the helpers'."""

    DOWN = 3
    """It did not refute the suspicion in time, and no helper was connected to it."""


class Probe(NamedTuple):
    """A probe; answered by ``ProbeAck``. ``full``: with all updates that the sender knows, and the
    same is requested in the answer."""

    id: int
    full: bool
    ids: list[bytes]
    boots: list[int]
    counters: list[int]
    states: list[int]
    lags: list[int]
    accusers: list[bytes]


class ProbeAck(NamedTuple):
    """The receiver of a ``Probe`` answers, or the target of a ``ProbeFor`` has answered the
    helper."""

    id: int
    ids: list[bytes]
    boots: list[int]
    counters: list[int]
    states: list[int]
    lags: list[int]
    accusers: list[bytes]


class ProbeFor(NamedTuple):
    """Request for an indirect probe of ``target``; answered by ``ProbeAck`` or ``ProbeNack``."""

    id: int
    target: bytes
    ids: list[bytes]
    boots: list[int]
    counters: list[int]
    states: list[int]
    lags: list[int]
    accusers: list[bytes]


class ProbeNack(NamedTuple):
    """The target has not answered the helper in time. ``linked``: the helper is connected to it, so
    its process is alive."""

    id: int
    linked: bool
    ids: list[bytes]
    boots: list[int]
    counters: list[int]
    states: list[int]
    lags: list[int]
    accusers: list[bytes]


LivenessMessage: TypeAlias = Probe | ProbeAck | ProbeFor | ProbeNack

PROBES = (Probe, ProbeAck, ProbeFor, ProbeNack)
