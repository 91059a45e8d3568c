"""Streams, sending side: an owner offers its large partitions, and reads their blocks on request.

Rules:
    - No state is kept between blocks. Each is read from the store as it is then, so any owner can
      continue a stream that another one has begun.
    - Blocks hold only visible rows. A peer must not learn of a write that this store may lose.
    - Only members are answered, and one block is read for each at a time.
"""

from __future__ import annotations

from dynamokv import limits
from dynamokv.protocol.effects import BlockRead, Effect, ReadBlock, Send, refuse
from dynamokv.protocol.node_state import NodeState
from dynamokv.wire.blocks import AskStreams, BlockFetched, FetchBlock, StreamsOffered
from dynamokv.wire.keys import partition_range
from dynamokv.wire.messages import RefusedReason


class StreamSource:
    """Answers the members that copy partitions of this one."""

    def __init__(self, state: NodeState) -> None:
        self.state = state
        self._reading: set[bytes] = set()

    def offer(self, state: NodeState, peer: bytes, message: AskStreams) -> list[Effect]:
        """Name the partitions that are large enough, or whose size is not known yet."""
        trees, least = state.trees, state.settings.stream_rows_min
        offered = [
            partition
            for partition in range(len(state.owners))
            if self._serves(peer, partition)
            and (partition in trees.unknown or trees.rows(partition) >= least)
        ]
        return [Send(peer, StreamsOffered(message.id, offered))]

    def on_fetch(self, state: NodeState, peer: bytes, message: FetchBlock) -> list[Effect]:
        first, end = partition_range(message.partition)
        is_valid = self._serves(peer, message.partition) and first <= message.start < end
        if not is_valid or peer in self._reading:
            text = "this member cannot send that block now"
            return refuse(peer, message.id, RefusedReason.NOT_READY, text)
        self._reading.add(peer)
        size_bytes = min(message.size_bytes, limits.ANSWER_BYTES_MAX)
        return [ReadBlock(peer, message.id, message.start, end, size_bytes)]

    def on_read(self, event: BlockRead) -> list[Effect]:
        peer, id, block, error = event
        self._reading.remove(peer)
        if block is None:
            return refuse(peer, id, RefusedReason.STORAGE, error[: limits.TEXT_BYTES_MAX])
        return [Send(peer, BlockFetched(id, block.following, block.data))]

    def _serves(self, peer: bytes, partition: int) -> bool:
        state = self.state
        return (
            state.reader.can_stream
            and state.node_id in state.owners_of(partition)
            and partition not in state.trees.unreadable
            and state.is_member(peer)
        )
