"""Messages of the failure detector: SWIM probes, with updates about members attached.

A member sends a ``Probe`` to a target. If no answer comes, it asks other members, the *helpers*, to
probe that target for it. An answer repeats the ``id`` of its request.

An *update* says what state one member is in. Each message ends with six lists of equal length, and
the items at one index are one update. The first update is about the sender, so there is always one.

    ids         the member that the update is about
    boots       that member's boot time, in milliseconds
    counters    how often it has raised its incarnation since then
    states      its ``ProbedState``
    lags        the lag of its event loop in milliseconds, as measured by itself
    accusers    who reports this state: a member that suspects it or declares it down, or else the
                member itself. ``DISK``, ``STALLED_DISK`` or ``WITHDRAWN`` may replace its own id

The pair of boot time and counter is the member's *incarnation*. Of two updates about one member,
that with the higher incarnation wins. Only the member itself raises it, and so refutes a suspicion.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Annotated, Final

from dynamokv import limits
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Bounds, Parallel, message
from dynamokv.wire.fields import Duration, MemberId

BOOT_MS_MAX = (1 << 44) - 1
"""The highest boot time. Like the milliseconds of the hybrid clock, it has 44 bits."""

COUNTER_MAX = (1 << 32) - 1
"""The highest counter. At a thousand increments a second, it is reached in fifty days. The next
incarnation then adds one to the boot time, and has the counter 0."""

DISK: Final = bytes(16)
"""A reserved id in ``accusers``: the member reports that its disk refuses writes. Its state is then
``SLOW``."""

STALLED_DISK: Final = bytes(15) + b"\1"
"""A reserved id in ``accusers``: the member reports that its disk hangs, but it still serves. This
alone does not make its state ``SLOW``."""

WITHDRAWN: Final = bytes(15) + b"\2"
"""A reserved id in ``accusers``: the member reports that its disk hangs, and that it is not to be
sent requests until the disk answers again. Its state is then ``SLOW``."""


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


_Subjects = Annotated[list[MemberId], Bounds(1, limits.MEMBERS_MAX, distinct=True)]
_Boot = Annotated[int, Bounds(most=BOOT_MS_MAX)]
_Counter = Annotated[int, Bounds(most=COUNTER_MAX)]
_State = Annotated[int, Bounds(most=max(ProbedState).value)]


@message(24)
class Probe(NamedTuple):
    """Asks whether the receiver is alive; answered by ``ProbeAck``. If ``full`` is set, it carries
    all updates that the sender knows, and the answer is to carry all that the receiver knows."""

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
    """The probed member is alive. It sends this itself in answer to a ``Probe``. A helper sends it
    in answer to a ``ProbeFor``, once the target has answered the helper."""

    id: int
    ids: _Subjects
    boots: Parallel[list[_Boot]]
    counters: Parallel[list[_Counter]]
    states: Parallel[list[_State]]
    lags: Parallel[list[Duration]]
    accusers: Parallel[list[MemberId]]


@message(26)
class ProbeFor(NamedTuple):
    """Asks a helper to probe the member ``target``; answered by ``ProbeAck`` or ``ProbeNack``."""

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
    """From a helper: the target has not answered in time. If ``linked`` is set, the helper has a
    working connection to the target, so the target's process is alive."""

    id: int
    linked: bool
    ids: _Subjects
    boots: Parallel[list[_Boot]]
    counters: Parallel[list[_Counter]]
    states: Parallel[list[_State]]
    lags: Parallel[list[Duration]]
    accusers: Parallel[list[MemberId]]


LivenessMessage = Probe | ProbeAck | ProbeFor | ProbeNack

PROBES = (Probe, ProbeAck, ProbeFor, ProbeNack)
