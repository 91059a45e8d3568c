"""Admission by memory: a member whose memory has reached its bound refuses new data.

Rules:
    - The coordinator refuses a write before it does anything, so that the caller knows that nothing
      has changed. The sender then tries the other owners.
    - A replica refuses writes that make its rows grow. The other owners may still make a quorum.
    - Repair passes, into a reserve that the engine bounds. Expired values are collected only where
      all owners are equal, so a ring that stayed unequal would never have room again.
    - Deletes pass, because they make room. So do locks, which are small, and which the application
      may need in order to clean up.
    - Such a member does not count as one with a full disk. It still votes and gives its partitions
      away. Otherwise a full ring could not be given more members.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from dynamokv import limits
from dynamokv.protocol.overload.admission import Refusal
from dynamokv.wire.atomic import AtomicRequest
from dynamokv.wire.keys import is_lease_name, is_lease_row
from dynamokv.wire.messages import PutRequest


def memory_full(address: str, bytes_max: int) -> Refusal:
    """The refusal of a member that has reached this bound."""
    return Refusal(
        "overloaded_memory",
        f"the memory of member {address} is full (memory_bytes_max={bytes_max:,}): delete keys, "
        "raise memory_bytes_max, or add members",
    )


def brings_data(request: PutRequest | AtomicRequest) -> bool:
    """Whether a full coordinator refuses this request."""
    if isinstance(request, PutRequest):
        return not request.delete
    return bool(request.content) and not is_lease_name(request.names[0])


def any_grows(
    keys: Sequence[bytes], records: Sequence[bytes], held: Callable[[bytes], bytes | None]
) -> bool:
    """Whether a full replica refuses these records."""
    return any(
        len(record) - len(held(key) or b"") > limits.ROW_SLACK_BYTES and not is_lease_row(key)
        for key, record in zip(keys, records, strict=False)
    )
