"""Message sizes, estimated: the bytes that a message carries, plus a constant for the rest.

The estimate serves limits and the splitting of frames, so it is fast rather than exact.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from operator import itemgetter
from typing import Any, Final

from dynamokv import limits
from dynamokv.merkle.messages import Branches, Compared, CompareKeys, CompareLeaves, CompareRoots
from dynamokv.wire import messages as m
from dynamokv.wire.atomic import Claim, ClaimAll, Claimed, Propose, ProposeAll
from dynamokv.wire.blocks import BlockFetched, ChangesFetched
from dynamokv.wire.inspection import ReadSample
from dynamokv.wire.loans import LoanGranted, LoanRequest, Recall
from dynamokv.wire.messages import Message
from dynamokv.wire.read_leases import DropCopies, Invalidate, StoreSummary, WritesSettled
from dynamokv.wire.rounds import BusyRound, Horizons, Round
from dynamokv.wire.uses import AskUses
from dynamokv.wire.votes import Accept, Promise

MESSAGE_BYTES: Final = 64
"""Estimated bytes of a message without its lists."""

LONG_BYTES: Final = 9
"""Bytes of an encoded 64-bit number."""

_LISTS: Final[dict[type[Any], tuple[str, str]]] = {
    m.Replicate: ("keys", "records"),
    m.Hint: ("keys", "records"),
    m.Fetched: ("records", "records"),
    m.Siblings: ("contexts", "contexts"),
    m.PutRequest: ("names", "values"),
    m.GetRequest: ("names", "names"),
    m.GetDone: ("records", "seals"),
    m.Scanned: ("keys", "records"),
    ChangesFetched: ("keys", "records"),
    m.Page: ("keys", "records"),
    m.Fetch: ("keys", "keys"),
    Claim: ("keys", "keys"),
    Claimed: ("records", "records"),
    Propose: ("keys", "records"),
    m.AtomicBatch: ("names", "calls"),
    m.AtomicBatchDone: ("outcomes", "outcomes"),
    ClaimAll: ("keys", "terms"),
    ProposeAll: ("keys", "records"),
    Compared: ("keys", "keys"),
    DropCopies: ("keys", "keys"),
    Invalidate: ("keys", "records"),
    WritesSettled: ("keys", "keys"),
    StoreSummary: ("branches", "terms"),
    LoanRequest: ("wanted", "used"),
    LoanGranted: ("names", "copies"),
    ReadSample: ("names", "names"),
    Recall: ("names", "names"),
    BusyRound: ("roots", "keys"),
    AskUses: ("keys", "keys"),
}
"""The two lists of byte strings in a message; a message with only one names it twice."""


def _getter(cls: type[Any], names: tuple[str, str]) -> tuple[itemgetter[Any], bool]:
    first, other = (cls._fields.index(name) for name in names)
    return itemgetter(first, other), first == other


_OTHERS: Final[dict[type[Any], Callable[[Any], int]]] = {
    m.Poll: lambda it: sum(map(len, it.names)) + LONG_BYTES * len(it.dropped),
    m.News: lambda it: sum(map(len, it.records)) + LONG_BYTES * len(it.behind),
    m.Publish: lambda it: len(it.names[0]) + len(it.value),
    BlockFetched: lambda it: len(it.data),
    m.StatusReply: lambda it: len(it.document),
    m.AtomicRequest: lambda it: len(it.names[0]) + len(it.content),
    m.AtomicDone: lambda it: len(it.content),
    Branches: lambda it: len(it.sums),
    CompareLeaves: lambda it: len(it.sums),
    CompareKeys: lambda it: 2 * LONG_BYTES * len(it.hashes),
    Round: lambda it: sum(map(len, it.roots)),
    CompareRoots: lambda it: sum(map(len, it.roots)),
    Accept: lambda it: len(it.value),
    Promise: lambda it: len(it.value),
    Horizons: lambda it: 2 * LONG_BYTES * len(it.horizons) + sum(map(len, it.trees)),
}
"""Sizes of messages with other contents."""

_GETTERS: Final = {cls: _getter(cls, names) for cls, names in _LISTS.items()}


def message_bytes(message: Message) -> int:
    found = _GETTERS.get(type(message))
    if found is None:
        other_bytes = _OTHERS.get(type(message))
        return MESSAGE_BYTES if other_bytes is None else MESSAGE_BYTES + other_bytes(message)
    getter, same = found
    first, other = getter(message)
    return sum(map(len, other if same else (*first, *other)), MESSAGE_BYTES)


def chunks(messages: Iterable[Message]) -> Iterator[list[Message]]:
    """The messages in parts that each fit into a frame of the usual size, with one more."""
    chunk: list[Message] = []
    size = 0
    for message in messages:
        message_size = message_bytes(message)
        full = size + message_size > limits.FRAME_BYTES_TARGET
        if chunk and (full or len(chunk) == limits.MESSAGES_PER_FRAME_MAX - 1):
            yield chunk
            chunk, size = [], 0
        chunk.append(message)
        size += message_size
    if chunk:
        yield chunk
