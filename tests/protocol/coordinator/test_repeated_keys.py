"""A key that a put repeats counts once against the size of its batch."""

from types import SimpleNamespace

from dynamokv.protocol.coordinator.new_versions import NewVersion, unless_too_large
from dynamokv.protocol.coordinator.write_set import WriteSet

STATE = SimpleNamespace(load=SimpleNamespace(large_records=SimpleNamespace(bytes_max=10)))
TOKENS = [b"0", b"1", b"2", b"3"]
MADE = [NewVersion(token * 10, token) for token in TOKENS]


def test_only_its_last_record_is_held_and_sent_in_the_place_of_the_first():
    keys = [b"a", b"b", b"a", b"a"]
    taken = unless_too_large(STATE, keys, MADE)
    assert [len(it.record) for it in taken] == [0, 10, 0, 10]
    writes = WriteSet(keys, taken, TOKENS)
    assert (writes.keys, writes.records) == ([b"a", b"b"], [MADE[3].record, MADE[1].record])
    assert (writes.contexts, writes.errors) == (TOKENS, [])


def test_other_keys_still_count():
    assert unless_too_large(STATE, [b"a", b"b", b"a", b"c"], MADE) == []
