"""The owners of all partitions as plain data, ready for JSON: ``ring()`` of members and clients."""

from __future__ import annotations

from collections import Counter
from typing import Any, Protocol

from dynamokv.protocol.base.process_state import ProcessState
from dynamokv.runtime.latency import Latencies


class RunningProcess(Protocol):
    """A running process: the real runtime, or a simulated one."""

    @property
    def state(self) -> ProcessState:
        """What it knows of its ring."""

    @property
    def core(self) -> object:
        """Its protocol core: that of a member, a worker or a client."""

    @property
    def latencies(self) -> Latencies:
        """The latencies of the process's reads and writes."""


def ring(process: RunningProcess) -> dict[str, Any]:
    """The owners of each partition, the primary first, and the number of partitions that each
    member owns."""
    state = process.state
    owners = [[owner.hex() for owner in row] for row in state.ring.owners]
    counts = dict(Counter(owner for row in owners for owner in row))
    return {"epoch": state.ring.epoch, "partitions": len(owners), "owners": owners, "owned": counts}
