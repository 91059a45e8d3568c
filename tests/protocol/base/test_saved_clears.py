"""A backup sees no cleared value, but every commit."""

from dynamokv.protocol.base.cleared import as_saved
from dynamokv.records import record as records
from dynamokv.records.intents import WriteIntent, intent_in
from dynamokv.records.keys import atomic_name, row_key
from dynamokv.records.registers import Register, latest
from dynamokv.ring.record import ClearMark

NAME = atomic_name(b"cache", b"page")
MARKS = [ClearMark(atomic_name(b"cache", b""), (), 7)]


def saved(content, epoch=6, name=NAME):
    value = Register(epoch.to_bytes(8) + bytes(16), 1, 0, 0, b"", content).encode()
    record = records.encode_over(None, b"an actor", 1, value, tombstone=False, expires_ms=0)
    return latest(as_saved(MARKS, row_key(0, name), record))


def test_only_cleared_values_are_hidden():
    assert saved(b"value") is None
    assert saved(b"value", epoch=7).content == b"value"
    assert saved(b"value", name=atomic_name(b"bank", b"ada")).content == b"value"


def test_a_cleared_primary_keeps_its_commit():
    """The other keys of its transaction were saved with their old values."""
    others = [atomic_name(b"bank", b"ada")]
    intent = WriteIntent(b"id", NAME, others, 1000, b"new", old=b"old", is_committed=True)
    assert intent_in(saved(intent.encode()).content) == intent._replace(old=b"", new=b"")
