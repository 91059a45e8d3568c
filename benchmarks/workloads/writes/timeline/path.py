"""The critical path of an atomic write: the steps that its caller waits for.

The *member* is that of the worker's host. The *coordinator* is the key's first owner. If these are
the same member, the *replica* is the other owner whose acknowledgement came last before the answer.
Otherwise the member stores the coordinator's proposal itself, and all owners answer it.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from benchmarks.workloads.writes.timeline.probes import Event

WORKER: Final = "worker"


class Step(NamedTuple):
    """A step begins where the one before it ends, and ends at an event of the process that has this
    ``role``. If the event has a peer, ``peer`` is the role of that."""

    name: str
    label: str
    role: str
    event: str
    peer: str = ""


_CALL: Final = (
    Step("call", "makes the request", WORKER, "local send"),
    Step("to_member", "is sent it, and wakes", "member", "local receive"),
    Step("read", "reads and decodes it", "member", "local receive done"),
    Step("serve", "passes it to the core", "member", "request"),
)
_FORWARD: Final = (
    Step("route", "core finds the coordinator", "member", "request done"),
    Step("forward", "encodes the request", "member", "send", "coordinator"),
    Step("to_coordinator", "is sent it, and wakes", "coordinator", "frame"),
    Step("decode_request", "decodes it", "coordinator", "Submit", "member"),
    Step("decide", "core makes the record", "coordinator", "Submit done", "member"),
    Step("to_replica", "is sent the proposal, and wakes", "member", "frame"),
    Step("decode_proposal", "decodes it", "member", "SubmittedAccept", "coordinator"),
    Step("accept", "core accepts it", "member", "SubmittedAccept done", "coordinator"),
    Step("commit", "begins the commit", "member", "log"),
    Step("log", "writes the log, with fsync", "member", "log done"),
    Step("committed", "ends the commit", "member", "release"),
    Step("answer", "awaits the others, and answers", "member", "local send"),
)
_REPLICATE: Final = (
    Step("propose", "encodes the proposal", "coordinator", "send", "replica"),
    Step("to_replica", "is sent it, and wakes", "replica", "frame"),
    Step("decode_proposal", "decodes it", "replica", "Accept", "coordinator"),
    Step("accept", "core accepts it", "replica", "Accept done", "coordinator"),
    Step("commit", "begins the commit", "replica", "log"),
    Step("log", "writes the log, with fsync", "replica", "log done"),
    Step("committed", "ends the commit", "replica", "release"),
    Step("acknowledge", "encodes the acknowledgement", "replica", "send", "coordinator"),
    Step("from_replica", "is sent it, and wakes", "coordinator", "frame"),
    Step("decode_acknowledgement", "decodes it", "coordinator", "Replicated", "replica"),
    Step("count", "core counts it", "coordinator", "Replicated done", "replica"),
)
_RETURN: Final = (
    Step("to_worker", "is sent the answer, and wakes", WORKER, "local receive"),
    Step("return", "decodes it, and returns", WORKER, "return"),
)

PATHS: Final = {
    "forwarded": (*_CALL, *_FORWARD, *_RETURN),
    "direct": (
        *_CALL,
        Step("decide", "core makes the record", "coordinator", "request done"),
        *_REPLICATE,
        Step("answer", "awaits its own log, and answers", "coordinator", "local send"),
        *_RETURN,
    ),
}


def follow(path: Sequence[Step], events: Sequence[Event]) -> list[float] | None:
    """The seconds of each step, or None if the write took another path. ``events`` are those of all
    processes from the call to its return, in order.

    It goes back from the return, each time to the latest event that fits. So it leaves out what
    nobody waited for. A process gets its role from the first event that needs one.
    """
    roles, times, earlier = {WORKER: WORKER, "": ""}, [], reversed(events)
    for step in reversed(path):
        for event in earlier:
            cast = {step.role: event.process, step.peer: event.peer}
            if event.name == step.event and roles | cast == cast | roles:
                roles |= cast
                times.append(event.time)
                break
        else:
            return None
    return [end - start for start, end in pairwise([events[0].time, *reversed(times)])]
