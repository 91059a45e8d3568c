"""What a delete leaves behind, and a full member therefore has to take: receipts and records.

A write with a ``request`` id leaves a receipt (``api/transactions/request_receipts.py``), which is
new data. Without it, the repeat of a delete could remove a value that was written in between. So
the receipt of a delete counts like its tombstone: it is small, and is gone after ten minutes.

In a bucket with a feed, a delete leaves a record with the old value (``api/feeds/records.py``). A
full ring could not be emptied without it. It takes the room of that value until it is delivered.
"""

from __future__ import annotations

from typing import Final

from dynamokv.records.keys import is_feed_row, is_receipt_row

_OF_DELETE: Final = b"\0\x84"
"""Begins the content: a value, which is a CBOR list of four. Other receipts have three items."""

_RECORD_OF_DELETES: Final = b"\0\x83"
"""The same for a key of a feed's record: a list of three. Those of other records have two items."""


def is_left_by_delete(key: bytes, content: bytes) -> bool:
    """Whether this content of the row with this key is the receipt or record of a delete."""
    if is_feed_row(key):
        return content.startswith(_RECORD_OF_DELETES)
    return content.startswith(_OF_DELETE) and is_receipt_row(key)
