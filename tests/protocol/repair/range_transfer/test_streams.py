"""First copies as streams: whatever happens to one, the copy ends equal to those of the owners."""

import pytest

from dynamokv.causality.hlc import time_at
from dynamokv.errors import CorruptionError
from dynamokv.merkle.messages import CompareKeys
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.overload.background_rate import STREAMING_FLOOR
from dynamokv.protocol.repair.range_transfer.streams import FAILURES_MAX
from dynamokv.protocol.repair.range_transfer.window import WINDOW_BLOCKS_MAX
from dynamokv.records import record as records
from dynamokv.records.keys import partition_of, partition_range
from dynamokv.ring.record_codec import encode
from dynamokv.testing.simulation.memory import MemoryDisk
from dynamokv.wire import messages as m
from dynamokv.wire.messages.blocks import (
    BlockFetched,
    ChangesFetched,
    FetchBlock,
    StreamsOffered,
    decode_block,
)
from tests.protocol.repair.range_transfer.streaming import NAMES, Streaming, lost
from tests.protocol.single_node import ELSE, record
from tests.simulation.campaign.trees import wrong_trees


def changed(**fields):
    return lambda _, send: [e.Send(send.peer, send.message._replace(**fields))]


def flipped(_, send):
    data = send.message.data
    return changed(data=data[:-1] + bytes([data[-1] ^ 1]))(_, send)


def refused(_, send):
    return [e.Send(send.peer, m.Refused(send.message.id, m.RefusedReason.STORAGE, "no"))]


@pytest.mark.slow
def test_a_join_streams_all_rows_and_lists_no_key():
    ring = Streaming()
    ring.put(NAMES[:9], b"passing", ttl_ms=10**6)
    ring.join()
    assert ring.settle() == ring.counters["streamed_rows"]
    assert ring.seen["new", e.BuildTable] > 1
    assert not ring.seen["new", CompareKeys]
    assert not ring.counters["trees_built"]


@pytest.mark.slow
def test_writes_during_the_stream_arrive_by_the_comparison():
    ring = Streaming()
    ring.on(ChangesFetched, lost)
    ring.join()
    ring.until(e.BuildTable)
    ring.cluster.pause(ring.new, frozen=False)
    ring.put(NAMES, b"later")
    ring.cluster.resume(ring.new)
    ring.settle()
    assert {records.only_value(row) for row in ring.rows(ring.new).values()} == {b"later"}


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("end", ["kill", "power_cut", "stop"])
@pytest.mark.parametrize("at", [e.BuildTable, e.InstallTable])
def test_a_restarted_receiver_continues_behind_its_last_row(end, at):
    ring = Streaming(stream_block_bytes=50)
    ring.join()
    ring.until(at, 2)
    getattr(ring.cluster, end)(ring.new)
    ring.join()
    before = len(ring.rows(ring.new))
    assert before
    assert ring.settle() == before + ring.counters["streamed_rows"]


@pytest.mark.slow
def test_a_shutdown_keeps_no_tree_that_a_table_may_still_change():
    ring = Streaming()
    ring.join()
    key, _ = first_row(ring)
    ring.new.feed(e.Stop())
    assert ring.new.state.trees.tree(partition_of(key)) is None


@pytest.mark.slow
def test_another_owner_continues_the_stream_of_one_that_is_killed():
    ring = Streaming(stream_block_bytes=50)
    asked = []
    ring.on(FetchBlock, lambda _, send: asked.append(send.peer))
    ring.join()
    ring.until(FetchBlock, 3)
    [source] = (it for it in ring.owners if it.state.node_id == asked[-1])
    machine = ring.cluster.kill(source)
    ring.until(e.InstallTable)
    ring.cluster.start(machine)
    assert ring.settle() == ring.counters["streamed_rows"]


@pytest.mark.slow
def test_a_stream_waits_while_all_owners_are_away():
    ring = Streaming(stream_block_bytes=50)
    ring.join()
    ring.until(FetchBlock, 3)
    machines = [ring.cluster.kill(owner) for owner in ring.owners]
    ring.cluster.run(10.0)
    assert ring.counters["streamed_rows"], "what has arrived is stored meanwhile"
    for machine in machines:
        ring.cluster.start(machine)
    assert ring.settle() == ring.counters["streamed_rows"]


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize(
    "harm", [lost, refused, flipped, changed(data=b""), changed(following=b"\xff\xff")]
)
def test_a_lost_or_damaged_block_is_fetched_again(harm):
    ring = Streaming()
    ring.on(BlockFetched, harm, times=1)
    ring.join()
    assert ring.settle() == ring.counters["streamed_rows"]
    assert ring.counters["streams_retried"]
    assert all(it.endswith(b"length") for it in ring.rows(ring.new).values())


@pytest.mark.slow
def test_after_some_failures_the_exchange_copies_the_partition():
    ring = Streaming()
    ring.on(BlockFetched, refused, times=FAILURES_MAX)
    ring.join()
    assert ring.settle() > ring.counters["streamed_rows"] > 0
    assert ring.counters["streams_given_up"] == 1


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("why", ["small", "engine of owners", "own engine", "silent", "refusing"])
def test_without_an_offer_rows_are_copied(why):
    ring = Streaming(stream_rows_min=60 if why == "small" else 4)
    for owner in ring.owners:
        owner.committer.can_stream = why != "engine of owners"
    if why in ("silent", "refusing"):
        ring.on(StreamsOffered, lost if why == "silent" else refused)
    ring.join(ring.cluster.machine("new", disk=MemoryDisk() if why == "own engine" else None))
    ring.settle()
    assert not ring.seen["new", FetchBlock]


@pytest.mark.slow
def test_a_stream_keeps_to_the_background_rate():
    ring = Streaming()
    ring.join(background_bytes_per_second=1024)
    ring.until(FetchBlock)
    ring.cluster.run(1.0)
    assert ring.seen["new", FetchBlock] < 15
    assert ring.counters["streamed_rows"] < len(NAMES) / 2


def first_row(ring):
    """The key of a row that the next table brings, and its record."""
    found = []
    ring.on(e.BuildTable, lambda _, it: found.append(decode_block(it.blocks[0])), times=1)
    ring.until(e.BuildTable)
    [(keys, rows)] = found
    return keys[0], rows[0]


def write(process, key):
    """Stage a value that has not seen the owners' one. Returns the effect."""
    written = record((ELSE, time_at(process.clock.wall_ms()), b"beside"))
    return e.Write(process.committer.stage([(key, written)]))


@pytest.mark.slow
@pytest.mark.parametrize("when", ["before", "while"])
def test_a_write_that_meets_a_table_is_merged_with_its_row(when):
    ring = Streaming()
    ring.join()
    key, _ = first_row(ring)
    if when == "while":
        ring.until(e.InstallTable)
    ring.new.do(lambda: ring.new.executor.perform([write(ring.new, key)]))
    ring.until(e.BuildTable, 2)
    if when == "while":
        assert len(records.dots_of(ring.new.engine.get(key))) == 2
    ring.settle()
    assert sorted(records.live_values(ring.new.engine.get(key), 0)) == [
        b"a value of some length",
        b"beside",
    ]


@pytest.mark.slow
def test_a_staged_row_that_needs_no_merge_or_cannot_be_read_is_left_alone(monkeypatch):
    ring = Streaming()
    ring.join()
    key, row = first_row(ring)
    ring.until(e.BuildTable, 2)
    assert ring.new.engine.get(key) == row
    streams = ring.new.core.streams
    assert streams._merged(key) == streams._merged(key + b"absent") == []

    def unreadable(*_):
        raise CorruptionError("damaged")

    monkeypatch.setattr(ring.new.committer, "visible", unreadable)
    assert streams._merged(key) == []


def aborted(ring):
    """Tell the newcomer alone that all its moves are aborted."""
    topology = ring.new.state.ring.topology
    without = topology.aborted([p for p, move in enumerate(topology.moves) if move])
    ring.rules.append(lambda process, effect: [] if type(effect) is e.Send else None)
    ring.new.feed(e.Received(ring.owners[0].state.node_id, m.Announce(encode(without))))


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("at", [FetchBlock, e.BuildTable, e.InstallTable])
def test_an_aborted_move_leaves_no_row_and_no_file(at):
    ring = Streaming()
    ring.join()
    ring.until(at, 2 if at is FetchBlock else 1)
    installs = ring.seen["new", e.InstallTable]
    ring.new.machine.commit_latency.set(10**8, 10**8)
    aborted(ring)
    ring.cluster.run(3.0)
    assert ring.seen["new", e.InstallTable] == installs
    assert not [*ring.new.engine.scan(b"", b"\x80")]
    assert not [
        n for n in ring.new.machine.disk.list_dir(ring.new.engine.directory) if "build" in n
    ]


@pytest.mark.slow
def test_the_next_stream_begins_if_the_moves_that_fill_the_window_are_aborted():
    ring = Streaming()
    ring.on(FetchBlock, lost)
    streams = ring.join().core.streams
    ring.cluster.run_until(lambda: streams._calls.open and not streams._window.is_open)
    asked = ring.seen["new", FetchBlock]
    without = ring.new.state.ring.topology.aborted([it.partition for it in streams._calls.open])
    ring.rules.append(lambda process, effect: [] if type(effect) is e.Send else None)
    ring.new.feed(e.Received(ring.owners[0].state.node_id, m.Announce(encode(without))))
    ring.cluster.run(0.2)
    assert streams.by_partition
    assert ring.seen["new", FetchBlock] > asked


@pytest.mark.slow
def test_a_move_that_is_aborted_and_begun_again_leaves_the_other_streams_running():
    ring = Streaming(stream_block_bytes=10**4)
    ring.join()
    ring.until(e.BuildTable)
    topology, source = ring.new.state.ring.topology, ring.owners[0].state.node_id
    first, *others = ring.new.core.streams.by_partition
    without = topology.aborted([first])
    again = without.begun({first: topology.moves[first].next_owners})
    ring.on(m.CopyReport, lost)
    ring.on(m.TopologyReply, lost)
    for each in (without, again):
        ring.new.feed(e.Received(source, m.Announce(encode(each))))
    ring.new.core.life.transfers.due = ring.new.clock.monotonic() + 0.1
    ring.until(e.InstallTable)
    ring.cluster.run(0.05)
    assert ring.seen["new", e.DiscardTable] == 1
    assert all(map(ring.new.state.trees.rows, others))
    assert not ring.counters["streams_retried"]


@pytest.mark.slow
def test_no_copy_begins_while_a_table_of_an_earlier_one_is_installed():
    ring = Streaming()
    ring.join()
    key, _ = first_row(ring)
    ring.until(e.InstallTable)
    assert ring.new.committer.is_changing(*partition_range(partition_of(key)))


@pytest.mark.slow
def test_a_stream_that_ends_in_a_joint_move_proves_nothing():
    ring = Streaming(stream_block_bytes=10**4)
    ring.join()
    ring.until(e.InstallTable)
    topology = ring.new.state.ring.topology
    joint = topology.joint([p for p, move in enumerate(topology.moves) if move])
    ring.rules.append(lambda process, effect: [] if type(effect) is e.Send else None)
    ring.new.feed(e.Received(ring.owners[0].state.node_id, m.Announce(encode(joint))))
    ring.cluster.run(1.0)
    assert ring.counters["streamed_rows"]
    assert not any(copy.equal for copy in ring.new.core.life.transfers.moving.values())


@pytest.mark.slow
def test_markers_of_an_earlier_copy_hide_no_streamed_row():
    ring = Streaming()
    ring.join()
    ring.settle()
    ring.cluster.run(2.0)
    leave = m.ManageRequest(0, 0, 60_000, m.Management.LEAVE, [ring.new.address], 0, False)
    ring.new.feed(e.Manage(1, leave))
    ring.cluster.run_until(lambda: all(len(ring.rows(it)) == len(NAMES) for it in ring.owners))
    assert sum(it.state.counters["streamed_rows"] for it in ring.owners)
    assert not any(ring.seen[it.name, CompareKeys] for it in ring.owners)
    again = [ring.cluster.start(ring.cluster.kill(it)) for it in ring.owners]
    assert [len([*it.engine.scan(b"", b"\x80")]) for it in again] == [len(NAMES)] * 3


@pytest.mark.slow
def test_a_store_that_is_behind_installs_the_table_later(monkeypatch):
    ring = Streaming()
    streams = ring.join().engine.streams
    with monkeypatch.context() as patch:
        patch.setattr(streams, "install", lambda *_: False)
        ring.until(e.InstallTable, 3)
    assert ring.settle() == ring.counters["streamed_rows"]
    assert not ring.counters["streams_retried"]


@pytest.mark.slow
def test_a_timestamp_far_ahead_is_not_taken_in():
    ring = Streaming()
    ring.join(ring.cluster.machine("new", offset_ms=-(10**7)))
    ring.until(e.DiscardTable)
    assert ring.counters["clock_drift_refused"]
    assert not ring.rows(ring.new)


@pytest.mark.slow
def test_a_streamed_write_of_the_own_actor_is_amnesia():
    ring = Streaming()
    ring.join()
    actor = ring.new.state.dots.actor = ring.owners[0].state.dots.actor
    ring.until(e.BuildTable, 2)
    assert ring.new.state.dots.actor != actor


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("event", ["build", "old build", "new seed", "unknown"])
def test_the_tree_is_right_whatever_happens_to_it_during_an_installation(event):
    ring = Streaming(stream_block_bytes=50)
    ring.join()
    key, _ = first_row(ring)
    trees, partition = ring.new.state.trees, partition_of(key)
    ring.until(e.InstallTable)
    if "build" in event:
        build = trees.begin(partition)
        if event == "old build":
            build.rows = iter(())
        ring.new.core.builder._step_at = ring.new.clock.monotonic() + 0.05
    elif event == "new seed":
        ring.new.core.streams._table.seed += 1
    else:
        trees.forget(partition)
    ring.until(e.BuildTable, 2)
    ring.cluster.run(0.1)
    assert not [*wrong_trees(ring.new)]
    ring.settle()


@pytest.mark.slow
def test_a_partition_that_cannot_be_read_after_a_restart_is_left_to_the_exchange(monkeypatch):
    def unreadable(*_):
        raise CorruptionError("damaged")

    ring = Streaming(stream_block_bytes=50)
    ring.join()
    ring.until(e.BuildTable, 2)
    ring.cluster.kill(ring.new)
    monkeypatch.setattr(ring.join().committer, "last_key", unreadable)
    ring.settle()
    assert ring.counters["damaged_reads"]


@pytest.mark.slow
def test_only_the_owner_that_was_asked_is_heard():
    ring = Streaming()
    asked = []
    ring.on(FetchBlock, lambda _, send: asked.append(send), times=1)
    ring.join()
    ring.until(FetchBlock)
    [(source, fetch)] = asked
    other = next(it.state.node_id for it in ring.owners if it.state.node_id != source)
    ring.new.feed(e.Received(other, BlockFetched(fetch.id, fetch.start + b"\xff", b"")))
    ring.settle()
    assert not ring.counters["streams_retried"]


@pytest.mark.slow
def test_an_owner_reads_one_window_at_a_time_and_only_for_members(monkeypatch):
    ring = Streaming()
    source, peer = ring.owners[0], ring.owners[1].state.node_id
    first, end = partition_range(1)

    def answer(to, partition=1, start=first):
        fetch = FetchBlock(7, source.state.ring.version, partition, start, 1 << 40)
        [effect] = source.core.receive(to, fetch)
        return type(getattr(effect, "message", effect))

    assert answer(b"a stranger") is answer(peer, start=end) is answer(peer, 99) is m.Refused
    assert {answer(peer) for _ in range(WINDOW_BLOCKS_MAX)} == {e.ReadBlock}
    assert answer(peer) is m.Refused
    [failed] = source.core.step(e.BlockRead(peer, 7, None, "damaged"))
    assert failed.message == m.Refused(7, m.RefusedReason.STORAGE, "damaged")
    assert answer(peer) is e.ReadBlock


@pytest.mark.slow
def test_a_stream_keeps_a_higher_floor_than_other_copies():
    ring = Streaming()
    rate = ring.join().state.load.background_rate
    ring.until(e.BuildTable)
    assert rate.floor == STREAMING_FLOOR
    ring.settle()
    ring.cluster.run(1.0)
    assert rate.floor < STREAMING_FLOOR
