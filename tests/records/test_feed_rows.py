"""What a full member knows of the rows that a delete leaves in a feed."""

from dynamokv.records.keys import FEED_BUCKET, ROW_PREFIX_BYTES, atomic_name, is_transient_row
from dynamokv.records.receipts import is_left_by_delete

MARKED, PLAIN = b"\0\x83\x80\x40\xf5", b"\0\x82\x80\x40"


def test_only_a_marked_record_of_a_feed_is_left_by_a_delete():
    row, other = (
        bytes(ROW_PREFIX_BYTES) + atomic_name(it, b"k") for it in (FEED_BUCKET, b"orders")
    )
    assert is_left_by_delete(row, MARKED)
    assert not is_left_by_delete(row, PLAIN)
    assert not is_left_by_delete(other, MARKED)
    assert is_transient_row(row)
