"""Range streaming, receiving side: a member copies the partitions that it is to own, in bulk.

Anti-entropy could fill a new copy, but it merges and writes each row by itself, which is slow for a
whole partition. An empty copy has nothing to merge. So a *stream* fetches one partition in key
order, as blocks in the storage engine's format::

    _fetch, _on_block        ask an owner for the next block, and keep it
    _build, on_built         the store checks several blocks, and makes one table (SSTable) of them
    _install, on_installed   the store takes the table in, with the Merkle hashes of its rows

The next blocks arrive meanwhile. They come from one of the nearest owners that are up. In a new
region they come from the *importer*, the one member there that fetches the partition from another
region.

A stream is no snapshot, because its blocks are read at different times. That is safe, since it runs
only in the first phase of a move, in which the copy counts in no quorum, and no tombstone of the
partition is collected. In the second, *joint* phase, ``catch_up`` fetches up to 4,096 keys that
were written meanwhile, and anti-entropy finds any others.

Streams need the default storage engine on both sides. Without that engine, or after six failures in
a row, anti-entropy copies the partition instead.

Only one table is built and installed at a time. A table is installed only if, in each of its
partitions, the store has no row at or after the table's first key. So the store's last key of a
partition is always a safe place to resume. A stream ends when its last block is installed, and the
copy then counts as equal to that of its source.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.ports import Range, Row, WouldBlock
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect, TableBuilt, TableInstalled
from dynamokv.protocol.base.mechanism import Mechanism
from dynamokv.protocol.base.nearby import nearest
from dynamokv.protocol.base.rpc import NoAnswer, Rpc, RpcCaller, RpcResult
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.repair.range_transfer.catch_up import CatchUp
from dynamokv.protocol.repair.range_transfer.incoming_partitions import PartitionCopy
from dynamokv.protocol.repair.range_transfer.offers import Offers, importer_of
from dynamokv.protocol.repair.range_transfer.window import StreamWindow
from dynamokv.records.keys import partition_of, partition_range
from dynamokv.types import NodeId
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages.blocks import Block, BlockFetched, BlockSummary, FetchBlock

TABLE_BLOCKS: Final = 16
"""A table has the size of this many full blocks. Two tables' worth are in memory at a time."""

TABLE_BLOCKS_MAX: Final = 32
"""The most blocks in one table, however small they are. The number is limited because one step adds
the Merkle trees of all these blocks."""

TABLE_WAIT_SECONDS: Final = 2.0
"""The longest time for which a block waits for further blocks to fill a table. That bounds the work
that is lost if the process is killed."""

SMALLEST_BLOCK: Final = 1 / 16
"""The share of a full block that is asked for at a low background rate."""

ROWS_PER_CHARGE: Final = 16
"""This many streamed rows cost the background rate as much as one row of anti-entropy."""

FAILURES_MAX: Final = 6
"""Failures in a row after which a stream is given up: two for each of three owners."""

RETRY_SECONDS: Final = 0.2
"""Pause after a failure, and before the store is asked again to install a table."""

IMPORTER_SECONDS: Final = 0.2
"""The pause before an importer is asked again, if the importer's own copy had not arrived yet."""


@dataclass(slots=True, eq=False)
class PartitionStream:
    """The stream of one partition.

    Attributes:
        start: the first key of the next block; ``None`` until it is looked up.
        source: the member that was last chosen to send it.
        owner: the owner that these rows come from: normally ``source`` itself. If ``source`` is an
            importer, this is the owner that the importer copies from.
    """

    partition: int
    start: bytes | None = None
    failures: int = 0
    source: NodeId | None = None
    owner: NodeId | None = None

    @property
    def is_from_importer(self) -> bool:
        return self.source != self.owner

    @property
    def end(self) -> bytes:
        return partition_range(self.partition)[1]


class _Piece(NamedTuple):
    """A block that has arrived from ``source``, at the monotonic time ``at``."""

    stream: PartitionStream
    source: NodeId
    block: Block
    at: float


@dataclass(slots=True)
class _Table:
    """The table under way, with the ``seed`` of its Merkle hashes. ``due`` is when to install it,
    or infinity while the store works on it. Once it is built, ``summaries`` has for each piece its
    Merkle tree, its number of rows and its latest timestamp."""

    pieces: list[_Piece]
    seed: int
    summaries: Sequence[BlockSummary] = ()
    due: float = math.inf


class StreamReceiver(Mechanism):
    """The incoming streams of one node.

    Args:
        on_ended: called when a stream ends, with the partition and the source of its last block.
            The source is ``None`` if the stream was given up.
        on_caught_up: called when partitions have left ``catch_up.behind``.
        may_write: whether this run's start is recorded on the disk. Before that, a restart would
            trust the Merkle trees of the last clean shutdown, which lack any streamed rows.
        lacks_room: whether a partition has to wait for room, given the bytes on their way.
        incoming: the copies of the partitions that move to this member, each with its phase, and
            with the owners whose copies it is known to equal.

    Attributes:
        by_partition: the streams that have not ended, in key order.
        catch_up: after a stream has ended, fetches the rows that were written during it.
        due: when ``tick`` has something to do, in the clock's monotonic seconds.
    """

    def __init__(
        self,
        state: NodeState,
        incoming: Mapping[int, PartitionCopy],
        on_ended: Callable[[int, NodeId | None], None],
        on_caught_up: Callable[[], None],
        may_write: Callable[[], bool],
        lacks_room: Callable[[int, int], bool],
    ) -> None:
        self.state = state
        self.by_partition: dict[int, PartitionStream] = {}
        self.catch_up = CatchUp(state, incoming, on_caught_up)
        self.due = math.inf
        self._on_ended = on_ended
        self._may_write = may_write
        self._lacks_room = lacks_room
        self._incoming = incoming
        self._rate = state.load.background_rate  # the rate limit of background work
        # Which owners can stream which partitions.
        self._offers = Offers(state.ring, state.features, state.calls, state.new_id)
        # How many blocks may be requested at a time.
        self._window = StreamWindow(state.round_trips, self._rate)
        # The open requests for blocks, by stream.
        self._calls = RpcCaller(state.calls, self._on_block)
        self._fetch_at = 0.0  # no block is requested before this time
        # The importers that had nothing to send, and when they are asked again.
        self._paused: dict[NodeId, float] = {}
        # The blocks that wait for the next table.
        self._pieces: list[_Piece] = []
        self._table: _Table | None = None
        self.events = {TableBuilt: self.on_built, TableInstalled: self.on_installed}

    # --- beginnings and ends ----------------------------------------------------------------------

    def on_topology_changed(self, changed: frozenset[int]) -> None:
        """End the streams of changed partitions, and begin those of new copies."""
        moving = self._incoming
        streams = self.by_partition
        for partition in [p for p in streams if p in changed or p not in moving]:
            self._forget(streams.pop(partition))
            # The cancelled request may have been the one that filled the window of open requests.
            # No answer will come to start the next stream, so a tick has to.
            self.due = self.state.clock.monotonic()
        new = [p for p in changed if p in moving and not moving[p].joint]
        if new and self.state.reader.can_stream:  # only the default engine can
            in_order = {p: streams.get(p) or PartitionStream(p) for p in sorted([*streams, *new])}
            streams.clear()
            streams.update(in_order)
            self._offers.clear()
            self.due = self.state.clock.monotonic()

    def holds_back(self, partition: int) -> bool:
        """Whether anti-entropy has to wait, because it would copy what is on its way."""
        return partition in self.by_partition or partition in self.catch_up.behind

    def on_peer_down(self, peer: NodeId) -> None:
        self._offers.forget(peer)

    def close(self) -> list[Effect]:
        """Stop all streams for a clean shutdown. A clean shutdown saves the Merkle trees. So first
        invalidate the trees of the partitions that the table under way may still change."""
        for piece in self._table.pieces if self._table is not None else ():
            self.state.trees.lost_track(piece.block.start)
        self.by_partition.clear()
        self._pieces.clear()
        return []

    def _end(self, stream: PartitionStream, source: NodeId | None) -> None:
        self._forget(self.by_partition.pop(stream.partition))
        self._on_ended(stream.partition, source)

    def _forget(self, stream: PartitionStream) -> None:
        """Drop the blocks of a stream that are not in a table yet, and cancel the request for its
        next block."""
        self._pieces = [piece for piece in self._pieces if piece.stream is not stream]
        self._calls.cancel(stream)
        self._window.leave(stream.partition)

    def _on_failure(self, stream: PartitionStream, now: float) -> None:
        self._fetch_at = now + RETRY_SECONDS
        stream.failures += 1
        is_last = stream.failures >= FAILURES_MAX
        self.state.counters["streams_given_up" if is_last else "streams_retried"] += 1
        if is_last:
            self._end(stream, None)

    def _is_running(self, stream: PartitionStream) -> bool:
        return self.by_partition.get(stream.partition) is stream

    # --- time -------------------------------------------------------------------------------------

    def tick(self, now: float) -> list[Effect]:
        # The background rate never falls below a minimum, which depends in part on this flag.
        self._rate.is_streaming = bool(self.by_partition or self.catch_up.behind)
        return self._fetch_and_build(now) if now >= self.due else []

    def _fetch_and_build(self, now: float) -> list[Effect]:
        """Fetch the next blocks, and build or install the next table."""
        effects: list[Effect] = []
        if self._table is not None and now >= self._table.due:
            effects += self._install(self._table, now)
        effects += self._build(now)
        if now >= self._fetch_at and not self._is_full():
            effects += self._fetch(now)
        dues = [self._table.due] if self._table is not None else []
        if self._table is None and self._pieces:
            dues.append(self._pieces[0].at + TABLE_WAIT_SECONDS)
        if self._window.is_open and self.by_partition and not self._is_full():
            dues.append(max(self._fetch_at, now + limits.TREE_STEP_SECONDS))
        self.due = min(dues, default=math.inf)
        return effects

    # --- blocks -----------------------------------------------------------------------------------

    def _fetch(self, now: float) -> list[Effect]:
        """Ask for the next block of each stream, as far as the window of open requests allows.

        Owners are first asked for their *offers*, the partitions that they can stream. A partition
        that none offers is left to anti-entropy.
        """
        state = self.state
        effects = list[Effect]()
        self._paused = {source: until for source, until in self._paused.items() if until > now}
        # The sources that get no further request in this step.
        busy = set(self._paused)
        if not self._may_write():
            return effects
        for stream in list(self.by_partition.values()):
            # A stream whose ``start`` is its ``end`` has all blocks, and waits for their table.
            if stream.source in busy or stream in self._calls.open or stream.start == stream.end:
                continue
            if not self._window.is_open or now < self._fetch_at:
                break
            partition = stream.partition
            importer = self._importer(stream)  # a list of one member, or empty
            owners_up = [it for it in state.ring.owners[partition] if it in state.peers.up]
            owners = nearest(state.ring, state.round_trips, owners_up)
            if not owners:
                continue
            effects += self._offers.ask(owners + importer, now)
            sources = self._offers.sources(owners, partition)
            # Wait for an owner's offer, and then for that of the importer, which is preferred.
            if self._offers.awaits(importer if sources else owners, now):
                break
            # The owners with which this copy has already been found equal, if any.
            equal = self._incoming[partition].equal
            if equal or not sources or partition in state.trees.unreadable:
                # If the copy already equals that of an owner, any such owner counts as its source.
                # Otherwise it cannot be streamed, and ``None`` leaves it to anti-entropy.
                self._end(stream, min(equal, default=None))
            elif partition in state.trees.by_partition:
                # The blocks' hashes need a Merkle tree, which a copy gets once any old rows are
                # gone.
                source = self._choose_source(stream, sources)
                has_room = self._window.has_room(source, is_importer=stream.is_from_importer)
                if source in busy or not has_room:
                    busy.add(source)
                else:
                    effects += self._ask(stream, source, now)
        return effects

    def _choose_source(self, stream: PartitionStream, offering: list[NodeId]) -> NodeId:
        """Choose the member to ask: the partition's importer, if it is usable and has made an
        offer. Otherwise choose one of the ``offering`` owners, and a different one after each
        failure."""
        partition = stream.partition
        offering = [owner for owner in offering if owner not in self.state.peers.slow] or offering
        stream.owner = offering[(partition + stream.failures) % len(offering)]
        importer = self._offers.sources(self._importer(stream), partition)
        stream.source = importer[0] if importer else stream.owner
        return stream.source

    def _importer(self, stream: PartitionStream) -> list[NodeId]:
        """The partition's importer as a list of one, if it is another member, is up, and the stream
        has had no failure; otherwise an empty list."""
        state = self.state
        importer = importer_of(state.ring, stream.partition)
        is_usable = importer != state.node_id and not stream.failures
        return [importer] if importer in state.peers.up and is_usable else []

    def _ask(self, stream: PartitionStream, source: NodeId, now: float) -> list[Effect]:
        """Request the next block of a stream, whose size follows the background rate."""
        state = self.state
        pieces = self._pieces + (self._table.pieces if self._table is not None else [])
        if self._lacks_room(stream.partition, sum(len(piece.block.data) for piece in pieces)):
            self._fetch_at = now + RETRY_SECONDS
            return []
        # Background tasks share a rate limit that protects requests, and take turns under it.
        if not self._rate.turn(now, "streams"):
            self._fetch_at = now + self._rate.pause(now)
            return []
        if stream.start is None:
            # Continue behind the last row that the store has. So a stream stores no progress, and
            # resumes after a restart, a damaged block, or a change of source. A receiver that was
            # killed fetches again at most 32 MiB.
            first, end = partition_range(stream.partition)
            try:
                last = state.trees.rows(stream.partition) and state.reader.last_key(first, end)
            except WouldBlock:
                self._fetch_at = now + self._rate.pause(now)
                return []
            except StorageError:
                state.health.on_failed_read([stream.partition])
                self._end(stream, None)
                return []
            stream.start = last + b"\0" if last else first
        full = state.settings.stream_block_bytes
        size = max(round(full * SMALLEST_BLOCK), self._rate.part_of(full))
        message = FetchBlock(
            id=state.new_id(),
            version=state.ring.version,
            partition=stream.partition,
            start=stream.start,
            size_bytes=size,
        )
        seconds = limits.EXCHANGE_RETRY_SECONDS + size / limits.LINK_BYTES_PER_SECOND
        self._window.enter(stream.partition, source, is_importer=stream.is_from_importer)
        return self._calls.send(stream, source, message, seconds)

    def _on_block(self, call: Rpc[PartitionStream], message: RpcResult) -> list[Effect]:
        stream = call.subject
        source = call.peer
        asked = call.request
        now = self.state.clock.monotonic()
        # ``adapt`` grows or shrinks the window by the time that a far source has taken.
        if message is NoAnswer.TIMEOUT:
            self._window.adapt(source, now - call.began, now)
        self._window.leave(stream.partition)
        empty_block = BlockFetched(id=asked.id, following=asked.start, data=b"")
        # ``following`` is the key at which the next block starts. A valid block advances it.
        if type(message) is BlockFetched and asked.start < message.following <= stream.end:
            self._rate.spend(now, len(message.data))
            block = Block(asked.start, message.following, message.data)
            self._pieces.append(_Piece(stream, source, block, now))
            stream.start = block.following
            self._window.adapt(source, now - call.began, now)
        elif source != stream.owner and message == empty_block:
            # The importer's own copy has not arrived yet, which is no failure.
            self._paused[source] = now + IMPORTER_SECONDS
        elif message is not NoAnswer.PEER_DOWN:
            # A lost peer does not count as a failure, so that another owner takes over at once.
            self._on_failure(stream, now)
        return self._fetch_and_build(now)

    # --- tables -----------------------------------------------------------------------------------

    def _is_full(self) -> bool:
        """Whether enough blocks wait to fill a table."""
        size_bytes = sum(len(piece.block.data) for piece in self._pieces)
        table_bytes = TABLE_BLOCKS * self.state.settings.stream_block_bytes
        return size_bytes >= table_bytes or len(self._pieces) >= TABLE_BLOCKS_MAX

    def _build(self, now: float) -> list[Effect]:
        if self._table is not None or not self._pieces:
            return []
        is_due = self._is_full() or now >= self._pieces[0].at + TABLE_WAIT_SECONDS
        if not is_due and self._awaits_blocks():
            return []
        pieces = sorted(self._pieces[:TABLE_BLOCKS_MAX], key=lambda piece: piece.block.start)
        del self._pieces[:TABLE_BLOCKS_MAX]
        self._table = table = _Table(pieces, self.state.trees.seed)
        blocks = tuple(piece.block for piece in pieces)
        # The store gets this member's *actor id*, its id in vector clocks, so that it can report
        # whether a block has writes that this member made.
        return [e.BuildTable(blocks, table.seed, self.state.dots.actor)]

    def _awaits_blocks(self) -> bool:
        """Whether the next table should wait for more blocks.

        Blocks that came directly from an owner do not wait for blocks from importers. This member
        may be an importer itself, and two importers would then wait for each other's tables.
        """
        has_direct_blocks = any(piece.source == piece.stream.owner for piece in self._pieces)
        unfinished = (it for it in reversed(self.by_partition.values()) if it.start != it.end)
        return any(not (it.is_from_importer and has_direct_blocks) for it in unfinished)

    def on_built(self, event: e.TableBuilt) -> list[Effect]:
        table = self._table
        now = self.state.clock.monotonic()
        assert table is not None
        if event.error:
            return self._give_up(table, event.error, now) + self._fetch_and_build(now)
        table.summaries = event.summaries
        table.due = now
        return self._fetch_and_build(now)

    def _install(self, table: _Table, now: float) -> list[Effect]:
        state = self.state
        if not all(self._is_running(piece.stream) for piece in table.pieces):
            return [e.DiscardTable(), *self._give_up(table, "", now)]
        # As in any record from a peer, timestamps advance the clock, unless they are too far ahead.
        latest = max(summary.latest for summary in table.summaries)
        if not state.hybrid.observe(latest, state.clock.wall_ms()):
            state.counters["clock_drift_refused"] += 1
            reason = "it has a timestamp that is too far ahead of this member's clock"
            return [e.DiscardTable(), *self._give_up(table, reason, now)]
        table.due = math.inf
        return [e.InstallTable(_ranges(table.pieces))]

    def on_installed(self, event: e.TableInstalled) -> list[Effect]:
        table = self._table
        now = self.state.clock.monotonic()
        assert table is not None
        effects: list[Effect] = []
        if event.done:
            self._table = None
            effects += self._take_in(table, event.staged, now)
        elif event.error:
            effects += [e.DiscardTable(), *self._give_up(table, event.error, now)]
        else:  # The store asks for a later attempt.
            table.due = now + RETRY_SECONDS
        return effects + self._fetch_and_build(now)

    def _take_in(self, table: _Table, staged: Iterable[bytes], now: float) -> list[Effect]:
        """Account for the rows of an installed table, whether or not their streams still run.
        ``staged`` are the keys in its ranges whose writes wait for the next batch."""
        state = self.state
        for (stream, source, block, _), summary in zip(table.pieces, table.summaries, strict=True):
            state.trees.ingested(stream.partition, summary, table.seed)
            self._rate.spend(now, 0, summary.rows // ROWS_PER_CHARGE)
            for name in ("streamed_rows", "filled_rows", "repaired_by_exchange_fetched"):
                state.counters[name] += summary.rows
            state.counters["copied_bytes"] += len(block.data)
            stream.failures = 0
            if block.following == stream.end and self._is_running(stream):
                # Once the move is joint, ``catch_up`` fetches the later writes from this owner.
                self.catch_up.sources[stream.partition] = stream.owner or source
                self._end(stream, source)
        if any(summary.has_own for summary in table.summaries):
            # The table has a write that this node once made and did not have any more, so the node
            # has lost data. Under the same actor id, it could reuse a version.
            state.dots.take_new_actor()
        # A write that was queued during the installation has not seen the table's row, and would
        # replace it. Merge the two before that write reaches the store.
        rows = [row for key in staged for row in self._merged(key)]
        return [e.Write(state.reader.stage(rows))] if rows else []

    def _merged(self, key: bytes) -> list[Row]:
        """The row that merges an installed record into the staged one of the same key."""
        state = self.state
        # A row that cannot be read is repaired like any other, once its batch has met it.
        with suppress(StorageError, ValueError):
            installed = state.reader.visible(key) if state.ring.holds(partition_of(key)) else None
            if installed and (joined := state.store.merge(key, installed)):
                return [(key, joined)]
        return []

    def _give_up(self, table: _Table, reason: str, now: float) -> list[Effect]:
        """Give up a table. Its blocks will be fetched again, and so will all later blocks of the
        same streams. An empty ``reason`` means that nothing has failed, but one of the streams has
        ended meanwhile."""
        self._table = None
        streams = dict.fromkeys(piece.stream for piece in table.pieces)
        for stream in filter(self._is_running, streams):
            self._forget(stream)
            stream.start = None
            if reason:
                self._on_failure(stream, now)
        text = f"a part of a partition's copy was not stored, and is fetched again: {reason}"
        return [e.Report("trees", "WARNING", text)] if reason else []


def _ranges(pieces: Sequence[_Piece]) -> list[Range]:
    """For each stream of these pieces, which are in key order, the rest of its partition. The
    store installs the table only if it has no rows in these ranges."""
    # In reverse order, so that the first block of each stream is the one that stays in the dict.
    starts = {piece.stream.end: piece.block.start for piece in reversed(pieces)}
    return sorted((start, end) for end, start in starts.items())
