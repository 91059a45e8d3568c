"""The rows in which a directory remembers addresses open in every later release."""

from types import SimpleNamespace
from unittest.mock import Mock

from dynamokv.errors import StorageError
from dynamokv.protocol.membership.joining.remembered import words_in
from dynamokv.records import keys
from tests.documents import ROOT


def test_golden_rows():
    lines = (ROOT / "tests/golden/remembered-rows-v1.txt").read_text().splitlines()
    rows = dict(map(bytes.fromhex, line.split()) for line in lines)
    state = SimpleNamespace(reader=SimpleNamespace(newest=rows.get))
    assert {key: words_in(state.reader, key) for key in rows} == {
        keys.UNCONFIRMED_ROW: ["a:1", "b:1"],
        keys.FORMER_SEEDS_ROW: ["a:1", "c:1"],
        keys.LAST_ADDRESS_ROW: ["d:1"],
        keys.HANDED_OVER_ROW: ["1"],
        keys.HAS_OWNED_ROW: ["1"],
        keys.ABANDONED_ROW: ["1"],
    }


def test_a_damaged_row_proves_no_hand_over():
    reader = Mock(newest=Mock(side_effect=StorageError("damaged")))
    assert words_in(reader, keys.HANDED_OVER_ROW) == []
