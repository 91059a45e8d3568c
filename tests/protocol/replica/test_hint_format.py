"""The row of a hint keeps its bytes, because another release may have to deliver it."""

from dynamokv.protocol.replica.hint_store import HintKind, StoredHint
from dynamokv.protocol.replica.identity import FALLBACK_PREFIX
from dynamokv.records import record as records
from dynamokv.records.keys import hint_row
from tests.documents import ROOT


def test_the_hint_of_a_fallback_member_has_its_golden_bytes():
    golden = ROOT / "tests" / "golden" / "fallback-hint-v1.txt"
    key, value = map(bytes.fromhex, golden.read_text("ascii").split())
    hint = StoredHint.read(key, value)
    state = records.decode(hint.content)
    assert state.context == {FALLBACK_PREFIX + b"actor1": 7}
    assert hint_row(bytes(range(16)), hint.key) == key
    assert StoredHint.pack(HintKind.DATA, 1000, records.encode(state)) == value
