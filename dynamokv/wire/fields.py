"""Field types that messages of several subjects share.

A message is declared as an annotated named tuple, from which its decoder is generated
(``declaration.py``). The decoder refuses a field that is outside the ``Bounds`` of its annotation:
``least`` and ``most`` limit a number, or the length of anything else, and ``test`` is a further
check. ``is_data`` says whether the field counts in the estimated size of its message.

A *name* is a bucket and a key, as clients send them. A *row key* is a name with its partition in
front, as the store has it.
"""

from __future__ import annotations

from typing import Annotated, Any, Final

from dynamokv import limits
from dynamokv.records import keys
from dynamokv.types import NODE_ID_BYTES, Consistency
from dynamokv.wire.declaration import Bounds

ONE: Final = Bounds(1, 1)
NOT_EMPTY: Final = Bounds(least=1)

DISTINCT: Final = Bounds(distinct=True)
"""No item of the list may come twice. If a message wrote one key twice, the second write would not
see the first."""


def exactly(length: int) -> Bounds:
    """The bounds of a short byte string of exactly this length. It does not count in the estimated
    size of its message."""
    return Bounds(length, length, is_data=False)


Duration = Annotated[int, Bounds(most=limits.DURATION_MS_MAX)]
"""Milliseconds."""
Level = Annotated[int, Bounds(most=int(Consistency.ALL))]
"""A consistency level: the number of a ``Consistency``, or a number of replicas."""
PartitionNumber = Annotated[int, Bounds(most=limits.PARTITIONS_MAX)]

Bulk = Annotated[int, Bounds(is_data=True)]
"""An integer in a long list, which ``message_bytes`` counts as payload."""

MemberId = Annotated[bytes, exactly(NODE_ID_BYTES)]
Value = Annotated[bytes, Bounds(most=limits.VALUE_BYTES_MAX)]

Label = Annotated[bytes, Bounds(is_data=False)]
"""A short byte string, such as a context, a checksum or a ballot. It does not count in the
estimated size of its message."""

Name = Annotated[bytes, Bounds(test=keys.is_name)]
Names = Annotated[list[Name], Bounds(least=1, distinct=True)]
AnyName = Annotated[bytes, Bounds(test=keys.is_any_name)]
"""The name of an ordinary or of an atomic key."""

RowKeys = Annotated[list[Annotated[bytes, Bounds(test=keys.is_data_row)]], DISTINCT]
Cursor = Annotated[bytes, Bounds(most=keys.ROW_KEY_BYTES_MAX, is_data=False)]
"""A row key or a part of one, which bounds or selects a range. It may be empty."""
Position = Annotated[bytes, Bounds(2, keys.ROW_KEY_BYTES_MAX + 1, is_data=False)]
"""A place in the order of all rows. Its first two bytes are a partition. It may be one byte longer
than any row key, so that it can name the place right behind any row."""

EncodedTopology = list[Any]
"""Its items are validated by ``ring.record_codec``."""
