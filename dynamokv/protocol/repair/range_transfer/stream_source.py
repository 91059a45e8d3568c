"""Range streaming, sending side: an owner serves the future owners of its partitions, which copy
them in bulk.

A *stream* is such a copy of one partition, in key order. The receiver drives it, and its requests
come in this order::

    AskStreams     which partitions are worth streaming? Anti-entropy copies the others
    FetchBlock     the next *block* of rows: the store reads it (``ReadBlock``, ``BlockRead``)
    FetchChanges   after the last block: the rows that were written since the first one

Each block is read from the store as it is then, so any owner can continue a stream that another has
begun. Only durable (*visible*) rows are sent: a peer must not learn of a write that may get lost.

From a stream's first block on, the partition's Merkle tree notes the keys that are written. After
too many writes the tree stops noting keys, and anti-entropy has to find the changed keys.

An *importer* sends blocks too, although it is no owner yet. It fetches a partition from another
region for all new owners in its own region.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice
from typing import Final

from dynamokv import limits
from dynamokv.errors import StorageError
from dynamokv.protocol.base.effects import BlockRead, Effect, ReadBlock, Send, refuse
from dynamokv.protocol.base.mechanism import Mechanism
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.repair.range_transfer.incoming_partitions import IncomingPartitions
from dynamokv.protocol.repair.range_transfer.offers import importer_of
from dynamokv.protocol.repair.range_transfer.window import WINDOW_BLOCKS_MAX
from dynamokv.protocol.replica import eligibility
from dynamokv.records.keys import partition_range
from dynamokv.wire.messages import RefusedReason, blocks

PAUSE_SECONDS: Final = 1.0
"""For this long after it has served a block, a member expects further requests for blocks, and
postpones the deletion of partitions that have moved away."""


class StreamSource(Mechanism):
    """Answers the members that copy partitions from this member.

    Args:
        incoming: the partitions that move to this member, because it may be the importer of some of
            them.
    """

    def __init__(self, state: NodeState, incoming: IncomingPartitions) -> None:
        self.state = state
        self._incoming = incoming
        # By peer, the blocks that the store is reading.
        self._reading: Counter[bytes] = Counter()
        # The handlers of requests that are served only if the sender agrees on who owns the data.
        self.gated = {
            blocks.AskStreams: self.offer,
            blocks.FetchBlock: self.on_fetch,
            blocks.FetchChanges: self.on_fetch_changes,
        }
        self.events = {BlockRead: self.on_read}

    def offer(self, state: NodeState, peer: bytes, message: blocks.AskStreams) -> list[Effect]:
        """Name the partitions that have rows, that this member imports, or whose size is not known
        yet because their Merkle tree is still being built."""
        trees = state.trees
        offered = [
            partition
            for partition in range(len(state.ring.owners))
            if self._serves(peer, partition)
            and (
                partition in trees.unknown
                or trees.rows(partition) >= state.settings.stream_rows_min
                or self._imports(partition)
            )
        ]
        return [Send(peer, blocks.StreamsOffered(message.id, offered))]

    def on_fetch(self, state: NodeState, peer: bytes, message: blocks.FetchBlock) -> list[Effect]:
        """Have the store read the block that begins at the key ``message.start``."""
        first, end = partition_range(message.partition)
        is_valid = self._serves(peer, message.partition) and first <= message.start < end
        if not is_valid or self._reading[peer] >= WINDOW_BLOCKS_MAX:
            text = "this member cannot send that block now"
            return refuse(peer, message.id, RefusedReason.NOT_READY, text)
        if self._imports(message.partition) and not self._incoming.moving[message.partition].equal:
            # This importer's own copy has not arrived: it is ``equal`` to that of no owner yet. An
            # empty block makes the peer ask again.
            return [
                Send(peer, blocks.BlockFetched(id=message.id, following=message.start, data=b""))
            ]
        self._reading[peer] += 1
        # The deletion of partitions that have moved away yields to streams.
        self._incoming.sends_until = state.clock.monotonic() + PAUSE_SECONDS
        tree = state.trees.tree(message.partition)
        if tree is not None and tree.written is None:
            # ``written`` has the noted keys, and is ``None`` while none are noted. The tree notes a
            # key when it hashes its queued writes, which ``root`` makes it do. So hash the earlier
            # writes first: the blocks have them, and they need no note.
            tree.root()
            tree.written = set()
        size_bytes = min(message.size_bytes, limits.ANSWER_BYTES_MAX)
        return [ReadBlock(peer, message.id, message.start, end, size_bytes)]

    def on_read(self, event: BlockRead) -> list[Effect]:
        """Send a block that the store has read, with the key at which the next one begins."""
        peer, id, block, error = event
        self._reading -= Counter([peer])
        if block is None:
            return refuse(peer, id, RefusedReason.STORAGE, error)
        return [Send(peer, blocks.BlockFetched(id, block.following, block.data))]

    def on_fetch_changes(
        self, state: NodeState, peer: bytes, ask: blocks.FetchChanges
    ) -> list[Effect]:
        """Send a page of the noted rows, with the key at which the next page begins, or ``b""``
        after the last one."""
        budget = state.read_budget
        count = state.settings.scan_page_items
        keys = [*islice(self._written(peer, ask), count + 1)]
        # The read budget may end the page early. Its ``paced`` delays the answer if the reads have
        # waited for the disk, which slows the receiver down.
        page = budget.look_up("changes", self._record_of, keys[:count], limits.SCAN_PAGE_BYTES)
        found = {key: record for key, record in page.rows if record}
        following = min(keys[len(page.rows) :], default=b"")
        answer = blocks.ChangesFetched(
            id=ask.id, following=following, keys=[*found], records=[*found.values()]
        )
        return budget.paced("changes", [Send(peer, answer)])

    def _record_of(self, key: bytes) -> bytes:
        with suppress(StorageError):  # anti-entropy meets the damage again, and has it repaired
            return self.state.reader.visible(key) or b""
        return b""

    def on_topology_changed(self, changed: frozenset[int]) -> None:
        """Stop noting the keys of partitions whose moves have ended."""
        for partition in changed:
            tree = self.state.trees.tree(partition)
            if tree is not None and not self.state.ring.is_moving(partition):
                tree.written = None

    def _written(self, peer: bytes, ask: blocks.FetchChanges) -> Iterator[bytes]:
        """The keys that were written since their streams began, in order."""
        for partition in sorted(set(ask.partitions)):
            tree = self.state.trees.tree(partition)
            if tree is not None and self._serves(peer, partition):
                yield from sorted(key for key in tree.written_so_far() if key >= ask.start)

    def _imports(self, partition: int) -> bool:
        """Whether this member is the importer of a partition."""
        is_copying = partition in self._incoming.moving
        return is_copying and importer_of(self.state.ring, partition) == self.state.node_id

    def _serves(self, peer: bytes, partition: int) -> bool:
        """Whether this member can stream a partition to this peer: its engine reads blocks, it owns
        or imports the partition, and no read of the partition has failed."""
        state = self.state
        return (
            state.reader.can_stream
            and (state.ring.is_owner_of(partition) or self._imports(partition))
            and not state.health.why_not(eligibility.STREAM, (partition,))
            and state.ring.is_member(peer)
        )
