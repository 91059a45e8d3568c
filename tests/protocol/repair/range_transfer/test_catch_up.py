"""What is written during a stream is fetched by its keys. If that fails, the exchange finds it."""

import pytest

from dynamokv.errors import CorruptionError
from dynamokv.merkle.messages import CompareKeys
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.replica import partition_tree
from dynamokv.records import record as records
from dynamokv.wire.messages.blocks import ChangesFetched, FetchChanges
from tests.protocol.repair.range_transfer.streaming import NAMES, Streaming, lost
from tests.protocol.repair.range_transfer.test_streams import changed, refused


def written_meanwhile(*, then=lambda _: None, **settings):
    """All keys are overwritten after their blocks were read."""
    ring = Streaming(stream_block_bytes=10**4, scan_page_items=7, **settings)
    ring.join()
    ring.until(e.BuildTable)
    ring.cluster.pause(ring.new, frozen=False)
    ring.put(NAMES, b"later")
    then(ring)
    ring.cluster.resume(ring.new)
    ring.settle()
    assert {records.only_value(row) for row in ring.rows(ring.new).values()} == {b"later"}
    return ring


@pytest.mark.slow
def test_writes_during_a_stream_arrive_without_a_listing_of_keys():
    ring = written_meanwhile()
    assert ring.seen["new", FetchChanges] > 3
    assert not ring.seen["new", CompareKeys]
    for owner in ring.owners:
        assert all(tree.written is None for tree in owner.state.trees.by_partition.values())


@pytest.mark.slow
def test_the_noted_keys_outlast_a_check_of_the_tree():
    ring = written_meanwhile(then=lambda ring: ring.cluster.run(0.5), tree_check_interval=0.05)
    assert not ring.seen["new", CompareKeys]


@pytest.mark.slow
def test_it_keeps_to_the_background_rate():
    ring = written_meanwhile(background_bytes_per_second=50_000)
    assert not ring.seen["new", CompareKeys]


def malformed(_, send):
    return changed(records=[b"no"] * len(send.message.keys))(_, send)


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("harm", [lost, refused, malformed])
def test_after_a_failure_the_exchange_finds_the_rows(harm):
    ring = written_meanwhile(then=lambda ring: ring.on(ChangesFetched, harm))
    assert ring.seen["new", CompareKeys]


@pytest.mark.slow
def test_rows_that_bring_nothing_new_are_not_stored_again():
    def send_its_own_rows(ring):
        def own_rows(process, send):
            own = [ring.new.committer.visible(key) for key in send.message.keys]
            return changed(records=own)(process, send)

        ring.on(ChangesFetched, own_rows)

    usual, repeated = written_meanwhile(), written_meanwhile(then=send_its_own_rows)
    fetched = "repaired_by_exchange_fetched"
    assert repeated.seen["new", FetchChanges] > 3
    assert repeated.counters[fetched] == usual.counters[fetched] > 0


@pytest.mark.slow
def test_too_many_keys_are_not_noted(monkeypatch):
    monkeypatch.setattr(partition_tree, "WRITTEN_MAX", 4)
    assert written_meanwhile().seen["new", CompareKeys]


@pytest.mark.slow
def test_rows_that_are_unreadable_or_gone_are_left_out(monkeypatch):
    def visible(key):
        if key.endswith(b"1"):
            raise CorruptionError("damaged")

    ring = Streaming()
    source, peer = ring.owners[0], ring.owners[1].state.node_id
    source.state.trees.tree(0).written = {b"\0\0\1\0key 1", b"\0\0\1\0key 2"}
    monkeypatch.setattr(source.committer, "visible", visible)
    effects = source.core.receive(peer, FetchChanges(7, source.state.ring.version, [0, 99], b""))
    assert effects == [e.Send(peer, ChangesFetched(7, b"", [], []))]
