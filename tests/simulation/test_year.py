"""A short run of ``python -m tests.simulation year``, and proof that it sees what grows."""

from __future__ import annotations

import pytest

from dynamokv import limits
from dynamokv.protocol.base.effects import Received
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.wire.messages import StatusReply
from tests.simulation.year.run import CONTEXT_BYTES_MAX, Year, play
from tests.simulation.year.sizes import MessageSizes, Sizes, row_sizes, table_sizes


@pytest.mark.slow
@pytest.mark.unmeasured
def test_no_row_or_table_grows_with_the_faults(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SILENT_PEER_SECONDS", 20.0)
    year = play(events=40, first=8)
    assert year.happened["deploys"] >= 3
    assert year.happened["failed calls"] < year.happened["calls"] / 20
    # Eight events are too few to show the peak of what follows the number of rows at one moment.
    grown = [kind for kind in year.grown if not kind.startswith(("message", "rows tree"))]
    assert not [f"{kind}: {year.early[kind]} to {year.late[kind]} bytes" for kind in grown]
    assert year.context_bytes < CONTEXT_BYTES_MAX


def test_a_new_row_message_or_table_that_grows_is_found() -> None:
    def sizes(count: int) -> Sizes:
        process.engine.apply([(b"\xff\xff\0leak", bytes(count))], sync=True)
        process.core.life.leak = {"hidden": lambda: peers}
        peers = [b"%d" % number for number in range(count)]
        messages = MessageSizes()
        messages(process, Received(b"", StatusReply(0, bytes(count))), [])
        return row_sizes(process) + table_sizes(process) + messages.sizes

    [process] = Cluster(memory=True).ring(1)
    year = Year(sizes(100), sizes(400), 0, Sizes())
    assert year.grown == ["message StatusReply", "rows leak", "table Lifecycle.leak"]
