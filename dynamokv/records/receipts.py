"""Recognises the rows that a delete adds, so that a full member can accept them.

A full member refuses writes that add data, and accepts deletes, so that the application can make
room. But two features add a row even for a delete.

A write with a ``request`` id leaves a *receipt*, a row by which a repetition of that write is
recognised (``api/transactions/request_receipts.py``). That row is new data. A delete needs its
receipt, or a repetition could remove a value that was written in between. So a full member accepts
that receipt, as it does the tombstone: the receipt is small, and is gone after ten minutes.

A *feed* is a queue of the changes of a bucket. In a bucket with a feed, a delete leaves a record
with the old value (``api/feeds/records.py``). If full members refused that record, a full ring
could not be emptied. The record takes the room of the deleted value until the feed has delivered
it.
"""

from __future__ import annotations

from typing import Final

from dynamokv.records.keys import is_feed_row, is_receipt_row

_RECEIPT_OF_DELETE: Final = b"\0\x84"
"""Begins the receipt of a delete: the byte for a plain value, and then a CBOR list of four items.
Other receipts have three items."""

_RECORD_OF_DELETES: Final = b"\0\x83"
"""Begins the content of a key that belongs to a feed's record of deletes: the byte for a plain
value, and then a CBOR list of three items. Other records have lists of two items."""


def is_left_by_delete(key: bytes, content: bytes) -> bool:
    """Whether this content of the row with this key is the receipt or record of a delete."""
    if is_feed_row(key):
        return content.startswith(_RECORD_OF_DELETES)
    return content.startswith(_RECEIPT_OF_DELETE) and is_receipt_row(key)
