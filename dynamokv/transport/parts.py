"""Large frames are split into parts, so that a slow link is not mistaken for a dead peer.

libzmq closes a connection when no complete part of a message arrives within the heartbeat timeout,
and its heartbeats wait until a part has left. On a slow link, a frame of megabytes takes longer.

Rules:
    - A frame above ``PART_BYTES`` travels as parts of exactly this size, and a last one that is no
      larger. This library sends no other multipart message, so any other is dropped as a whole.
    - libzmq delivers all parts or none. Its size limit holds for each part, so the total size is
      checked here.
"""

from __future__ import annotations

from functools import cache
from typing import Final

import zmq

from dynamokv import limits
from dynamokv.transport import nonblocking

PART_BYTES: Final = 64 * limits.KiB
"""The size of a part. One part crosses the slowest supported link, one of 6 Mbit/s, in a tenth of a
second."""

KEPT_BYTES: Final = 8 * limits.MiB
"""The size of the block that ``keep_heap`` allocates. The heap then keeps twice this much for large
frames. A value of 1 MiB is in memory some eight times at once: as a value, a record, a frame, its
parts for each peer, and a row of the log."""


@cache
def keep_heap() -> None:
    """Make the C library keep the memory of large frames for the next ones.

    By default glibc returns that memory to the kernel after each frame, and the kernel clears every
    page again, which is half of the cost of a large value. But glibc keeps free memory up to twice
    the size of the largest block that was ever freed (``M_TRIM_THRESHOLD`` in mallopt(3)). So this
    function allocates one large block, leaves it untouched, and frees it. With other C libraries
    this has no effect. It is done once in a process, at its first large frame: a second block would
    come from the heap, and glibc would clear it.
    """
    bytes(KEPT_BYTES)


def send(socket: zmq.Socket[bytes], frame: bytes) -> None:
    """Queue a frame. Raises ``zmq.Again`` if the queue is full."""
    start = 0
    while len(frame) - start > PART_BYTES:
        keep_heap()
        nonblocking.send(socket, frame[start : start + PART_BYTES], more=True)
        start += PART_BYTES
    nonblocking.send(socket, frame[start:])


def join(parts: list[bytes]) -> bytes | None:
    """The frame that was sent as these parts; None if the message is not one of this library."""
    if len(parts) == 1:
        return parts[0]
    keep_heap()
    *full, last = map(len, parts)
    if set(full) != {PART_BYTES} or not 0 < last <= PART_BYTES:
        return None
    return b"".join(parts) if sum(full) + last <= limits.FRAME_BYTES_MAX else None
