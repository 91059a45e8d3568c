"""The stored bytes of intents, atomic items and index entries never change."""

from dynamokv import Index
from dynamokv.api.atomic import calls
from dynamokv.api.indexes.index_entries import IndexEntries
from dynamokv.api.plumbing.calls import Scope
from dynamokv.api.transactions.workspace import KeyCopy
from dynamokv.records.intents import WriteIntent, intent_in
from tests.documents import ROOT

USERS = Scope().atomic("users", None, None)
ITEM = USERS.ordered("guests").name("ada")
CONTENT = calls.encode(USERS, {"city": "Rome", "age": 36})
BY_CITY = IndexEntries(Index("city", lambda it: (it["city"], it["age"])), USERS)
UNIQUE = IndexEntries(Index("age", lambda it: it["age"], unique=True), USERS)
INTENT = WriteIntent(
    id=bytes(range(16)),
    primary=ITEM,
    others=[USERS.name("bob")],
    patience_ms=1000,
    new=CONTENT,
    new_expires_ms=1_800_000_060_000,
    old_expires_ms=1_800_000_030_000,
    old=calls.encode(USERS, 7),
    new_version=99,
    began_ms=1_800_000_000_000,
    is_committed=True,
)


def written():
    return {
        "item": ITEM,
        "intent": INTENT.encode(),
        "entry": BY_CITY.entries_of(ITEM, CONTENT).pop(),
        "entry-of-long-key": BY_CITY.entries_of(USERS.name("k" * 49), CONTENT).pop(),
        "unique-entry": UNIQUE.entries_of(ITEM, CONTENT).pop(),
        "intent-with-catalog-version": INTENT._replace(catalog_version=3).encode(),
        "entry-content": BY_CITY.pointer_to(ITEM, KeyCopy()).content,
    }


def test_the_golden_bytes_are_written_and_read():
    lines = (ROOT / "tests" / "golden" / "transactions-v1.txt").read_text().splitlines()
    golden = {name: bytes.fromhex(data) for name, data in map(str.split, lines)}
    assert written() == golden
    assert intent_in(golden["intent"]) == INTENT
    assert BY_CITY.item_in(golden["entry-content"]) == ITEM
