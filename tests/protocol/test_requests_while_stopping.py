"""From the stop on, a member coordinates nothing and changes nothing in its store.

- A put was coordinated after the clean shutdown record had been written. It reached the other
  owners, but not the member's own store. The next life kept the actor, and its next write of the
  key erased that put.
- Tombstone collection removed rows after the Merkle trees had been stored. The next life went on
  with trees of rows that were not there.
- A late write was in the store and in no tree. The owners then agreed on a horizon above it while
  they differed, and rejected it for ever.
"""

from __future__ import annotations

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.records import keys as row_keys
from dynamokv.records.keys import name_of
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode
from tests.protocol.repair.tombstone_gc.collecting_members import X
from tests.protocol.single_node import (
    CLIENT,
    ELSE,
    NOW,
    SingleNode,
    get_request,
    of,
    only,
    put_request,
    record,
)
from tests.simulation.campaign.trees import wrong_trees
from tests.support.records import record as record_of
from tests.support.records import tombstone


@pytest.mark.parametrize("shutdown_written", [False, True])
def test_no_request_is_coordinated_after_the_stop(shutdown_written: bool) -> None:
    lone = SingleNode()
    lone.hold(record((ELSE, NOW - 9, b"base")))
    lone.step(e.Stop())
    if shutdown_written:
        lone.durable()
    for request in (put_request(id=9, values=[b"lost"]), get_request(id=9)):
        effects = lone.receive(CLIENT, request)
        assert only(m.Refused, effects) == m.Refused.closing(9)
        assert len(effects) == 1
    for effects in (lone.put(b"lost"), lone.get()):
        (reply,) = of(e.Reply, effects)
        assert type(reply.message) is m.Failed
        assert reply.message.code == FailedCode.UNAVAILABLE
        assert len(effects) == 1
    assert not lone.node.pending.operations


@pytest.mark.parametrize(
    "request_",
    [
        m.Touch(9, 1, 1000, 0, 1000, b"\0key"),
        m.StatusRequest(9, 1, 1000),
        m.ManageRequest(9, 1, 1000, m.Management.PLAN, []),
    ],
)
def test_other_calls_are_refused_after_the_stop_too(request_) -> None:
    lone = SingleNode()
    lone.step(e.Stop())
    refused = only(m.Refused, lone.receive(CLIENT, request_))
    assert refused == m.Refused.closing(9)


def test_no_tombstone_is_collected_after_the_stop() -> None:
    lone = SingleNode()
    partition = row_keys.partition_of(lone.row)
    lone.store.write(e.Write([(lone.row, record_of(tombstone(X, NOW - 50)))]))
    lone.durable()
    for _ in range(50):
        lone.after(0.1)
        lone.durable()
    lone.state.horizons.adopt(partition, NOW)
    lone.state.horizons.collect(partition, NOW)
    assert lone.state.trees.rows(partition) == 1
    lone.node.collector.sweeper.begin(partition)
    lone.step(e.Stop())
    lone.store.begin()
    assert lone.after(0.02) == [], "a timer set before the stop fires while the disk works"
    for after in lone.store.finish():
        assert not isinstance(after, e.Send)
        lone.step(after)
    lone.durable()
    assert lone.row in lone.store.rows
    assert row_keys.tree_row(partition) in lone.store.rows
    assert lone.after(60.0) == []
    assert lone.node.next_deadline() == float("inf")


@pytest.mark.slow
def test_a_late_write_is_refused_and_the_stored_trees_match_the_store() -> None:
    cluster = Cluster(seed=3)
    one, *_ = cluster.ring(3)
    cluster.run(1.0)
    for peer in ("n2:1", "n3:1"):
        cluster.network.cut("n1:1", peer)
    # As in a real process, the sockets stay open while the disk works.
    one.executor.step(e.Stop())
    one.executor.flush()
    late = put_request(names=[name_of(b"", b"late")], values=[b"late"], level=1)
    answer = cluster.ask(one, late)
    assert type(answer) is m.Failed
    assert answer.code == m.FailedCode.UNAVAILABLE
    cluster.run(0.3)
    cluster.kill(one)
    cluster.network.heal()
    one = cluster.start(one.machine)
    assert not list(wrong_trees(one))
