"""Batching: groups keys by their owners, so that each group is one request and one message per
peer.

Grouping is pure and runs in the caller's process, where the topology is known. Each group succeeds
or fails on its own, and one invalid key fails alone.
"""

from __future__ import annotations

from collections.abc import Sequence

from dynamokv import limits
from dynamokv.protocol.process_state import ProcessState
from dynamokv.types import NodeId
from dynamokv.wire import keys as row_keys


def first_owner(state: ProcessState, name: bytes) -> NodeId:
    """The owner that coordinates forwarded puts of this name."""
    return state.owners[row_keys.partition_of(state.locate(name)[0])][0]


def common_owners(state: ProcessState, name: bytes, *, writes: bool) -> object:
    """The grouping key that ``group`` uses: two names can share a request if it is equal for
    both."""
    if state.owns_all or (state.shared_owners is not None and not writes):
        return None
    owners = state.locate(name)[1]
    if not writes or state.node_id in owners:
        return owners
    return first_owner(state, name), owners


def group(
    state: ProcessState, names: Sequence[bytes], sizes: Sequence[int], *, writes: bool = False
) -> list[list[int]]:
    """Positions of ``names`` in groups that share their owners, each within the limits of one
    message.

    Args:
        sizes: bytes that each name adds to the message (its value).
        writes: forwarded puts of one group also share their coordinator (``first_owner``).
    """
    groups: list[list[int]] = []
    # Owners are compared as they are: those of a partition that moves differ from plain ones.
    open_groups: dict[object, tuple[list[int], int]] = {}
    for position, (name, size) in enumerate(zip(names, sizes, strict=True)):
        owners = state.shared_owners or state.locate(name)[1]
        if writes and state.node_id not in owners:
            shared: object = first_owner(state, name), owners
        else:
            shared = owners
        members, total = open_groups.get(shared, ([], 0))
        full = len(members) >= limits.BATCH_GROUP_ITEMS or total + size > limits.BATCH_GROUP_BYTES
        if not members or full:
            members, total = [], 0
            groups.append(members)
        members.append(position)
        open_groups[shared] = (members, total + size)
    return groups
