"""An owner cannot read a key, and another has missed its last write. The two acknowledged the next
put, which then left the replaced value as a sibling at the third."""

import pytest

from dynamokv.errors import CorruptionError
from dynamokv.records import record as records
from dynamokv.wire import messages as m
from tests.protocol.cluster import disk_of, plain_cluster
from tests.protocol.single_node import (
    ELSE,
    NAME,
    NOW,
    SingleNode,
    get_request,
    no_reply,
    put_request,
    record,
    request_id,
)


def damage(process, row):
    """The row cannot be read until it is written again."""
    reader = process.state.reader
    newest, lost = reader.newest, reader.newest(row)

    def read(key):
        if newest(key) == lost:
            raise CorruptionError("block 7 is damaged")
        return newest(key)

    reader.newest = reader.newest_head = read


@pytest.mark.parametrize("fast_path", [True, False])
@pytest.mark.parametrize("coordinator", ["damaged", "behind"])
def test_a_put_replaces_the_value_that_an_owner_cannot_read(coordinator, fast_path):
    cluster = plain_cluster()
    damaged, behind, current = cluster.ring(3, partitions=8, fast_path=fast_path)
    cluster.run(0.5)
    row, old = damaged.state.ring.locate(NAME)[0], record((ELSE, NOW, b"old"))
    disk_of(damaged).rows[row] = disk_of(current).rows[row] = old
    damage(damaged, row)
    cluster.pause(current)
    writer = damaged if coordinator == "damaged" else behind
    ticket = writer.request(put_request(values=[b"new"]))
    cluster.run(0.02)
    cluster.resume(current)
    cluster.run(0.2)
    assert type(writer.replies[ticket]) is m.PutDone
    assert records.live_values(cluster.ask(current, get_request()).records[0], 0) == [b"new"]


def test_a_put_that_outlasts_the_doubt_replaces_what_repair_has_brought():
    lone = SingleNode()
    lone.store.disk.damaged.add(lone.row)
    lone.put(b"new")
    old = record((ELSE, NOW - 5, b"old"))
    lone.receive(lone.peers[0], m.Replicate(0, 1, 0, [lone.row], [old], m.REPAIR))
    lone.durable()
    lone.state.health.on_caught_up([*lone.state.health.doubt.partitions])
    again = lone._perform(lone.node.pending.restart_coordinated())
    lone.durable()
    assert no_reply(lone.receive(lone.peers[1], m.Replicated(request_id(again))))
    assert [version.value for version in lone.held().versions] == [b"new"]
