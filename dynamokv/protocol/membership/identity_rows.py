"""Identity rows: writes of this node's identity, with the clock ceiling of its run.

Rule: no timestamp above a durable ceiling is used, so the row is written again before the clock
gets there. A new actor id is durable before it is used.
"""

from __future__ import annotations

from dynamokv import limits
from dynamokv.causality.hlc import time_at
from dynamokv.ports import Staged
from dynamokv.protocol import effects as e
from dynamokv.protocol.effects import Effect
from dynamokv.protocol.identity import Identity
from dynamokv.protocol.node_state import NodeState
from dynamokv.wire import keys as row_keys


class IdentityRows:
    """The identity row of one node.

    Attributes:
        is_written: a write of the row is on its way.
    """

    def __init__(self, state: NodeState) -> None:
        self.state = state
        self.is_written = False

    @property
    def is_due(self) -> bool:
        """Whether the ceiling is near, or the disk has refused a write."""
        half = time_at(self.state.clock.wall_ms() + limits.CLOCK_CEILING_STEP_MS // 2)
        due = self.state.hybrid.ceiling < half or not self.state.writable
        return due and not self.is_written

    def write(self, *, clean: bool = False) -> Effect:
        """Write the identity row; ``clean`` marks a clean shutdown."""
        state = self.state
        self.is_written = True
        ceiling = time_at(state.clock.wall_ms() + limits.CLOCK_CEILING_STEP_MS)
        ceiling = (
            state.hybrid.last if clean else max(ceiling, state.hybrid.ceiling, state.hybrid.last)
        )
        row = (row_keys.IDENTITY_ROW, Identity(state.node_id, state.actor, clean, ceiling).encode())
        rows = state.reader.stage([row])
        return e.Write(rows, e.IdentityStored(ceiling), e.IdentityStored(None), synced=True)

    def write_clean_shutdown(self, _: e.WriteCleanShutdown) -> list[Effect]:
        """Record the clean shutdown, and the state that the next run may reuse, in one batch."""
        identity = self.write(clean=True)
        assert type(identity) is e.Write
        kept = self.state.reader.stage(self.state.trees.keep(self.state.actor))
        return [identity._replace(rows=Staged([*identity.rows, *kept]))]

    def on_amnesia(self) -> list[Effect]:
        """Make a new actor id durable."""
        self.state.amnesia = False
        if not self.state.lacks_writes:
            return [self.write()]
        self.state.lacks_writes = False
        self.state.counters["amnesia"] += 1
        text = (
            "the store lacks a write that other replicas may hold: this node takes a new actor id"
        )
        return [self.write(), e.Report("storage", "WARNING", text)]
