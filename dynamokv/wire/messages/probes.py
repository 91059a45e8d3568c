"""Messages of the failure detector: SWIM probes, with updates about members attached.

Each message ends with six parallel lists, one item for each update. The update about the sender
comes first, so every message has at least one. ``membership.failure_detector.gossip`` defines their
meaning.

Rules: those of ``wire.messages``.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Annotated, Final, TypeAlias

from dynamokv import limits
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Bounds, Parallel, message
from dynamokv.wire.fields import Duration, MemberId

BOOT_MS_MAX = (1 << 44) - 1
"""The milliseconds of a hybrid time have 44 bits."""

COUNTER_MAX = (1 << 32) - 1
"""At a thousand increments a second, a member reaches this in fifty days. Then it continues with
the next boot time."""

DISK: Final = bytes(16)
"""The accuser in the update of a member that reports itself as slow because its disk refuses
writes. Earlier releases pass it on, and only see that the member is slow."""

STALLED_DISK: Final = bytes(15) + b"\1"
"""The same for a member whose disk has stalled, and that still serves. It is not slow for that."""

WITHDRAWN: Final = bytes(15) + b"\2"
"""The same for a member that is not to be asked until its stalled disk answers again."""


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


_Subjects: TypeAlias = Annotated[list[MemberId], Bounds(1, limits.MEMBERS_MAX, distinct=True)]
_Boot: TypeAlias = Annotated[int, Bounds(most=BOOT_MS_MAX)]
_Counter: TypeAlias = Annotated[int, Bounds(most=COUNTER_MAX)]
_State: TypeAlias = Annotated[int, Bounds(most=max(ProbedState).value)]


@message(24)
class Probe(NamedTuple):
    """A probe; answered by ``ProbeAck``. ``full``: with all updates that the sender knows, and the
    same is requested in the answer."""

    id: int
    full: bool
    ids: _Subjects
    boots: Parallel[list[_Boot]]
    counters: Parallel[list[_Counter]]
    states: Parallel[list[_State]]
    lags: Parallel[list[Duration]]
    accusers: Parallel[list[MemberId]]


@message(25)
class ProbeAck(NamedTuple):
    """The receiver of a ``Probe`` answers, or the target of a ``ProbeFor`` has answered the
    helper."""

    id: int
    ids: _Subjects
    boots: Parallel[list[_Boot]]
    counters: Parallel[list[_Counter]]
    states: Parallel[list[_State]]
    lags: Parallel[list[Duration]]
    accusers: Parallel[list[MemberId]]


@message(26)
class ProbeFor(NamedTuple):
    """Request for an indirect probe of ``target``; answered by ``ProbeAck`` or ``ProbeNack``."""

    id: int
    target: MemberId
    ids: _Subjects
    boots: Parallel[list[_Boot]]
    counters: Parallel[list[_Counter]]
    states: Parallel[list[_State]]
    lags: Parallel[list[Duration]]
    accusers: Parallel[list[MemberId]]


@message(27)
class ProbeNack(NamedTuple):
    """The target has not answered the helper in time. ``linked``: the helper is connected to it, so
    its process is alive."""

    id: int
    linked: bool
    ids: _Subjects
    boots: Parallel[list[_Boot]]
    counters: Parallel[list[_Counter]]
    states: Parallel[list[_State]]
    lags: Parallel[list[Duration]]
    accusers: Parallel[list[MemberId]]


LivenessMessage: TypeAlias = Probe | ProbeAck | ProbeFor | ProbeNack

PROBES = (Probe, ProbeAck, ProbeFor, ProbeNack)
