"""What members know of receipts: that a full one has to take those of deletes.

A write with a ``request`` id leaves a receipt (``api/transactions/request_receipts.py``), which is
new data. Without it, the repeat of a delete could remove a value that was written in between. So
the receipt of a delete counts like its tombstone: it is small, and is gone after ten minutes.
"""

from __future__ import annotations

from typing import Final

from dynamokv.records.keys import is_receipt_row

_OF_DELETE: Final = b"\0\x84"
"""Begins the content: a value, which is a CBOR list of four. Other receipts have three items."""


def is_receipt_of_delete(key: bytes, content: bytes) -> bool:
    """Whether this content of the row with this key is the receipt of a delete."""
    return content.startswith(_OF_DELETE) and is_receipt_row(key)
