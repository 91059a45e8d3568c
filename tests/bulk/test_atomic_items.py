"""Atomic items, index entries and intents in backups, restores, exports and imports."""

import io
from pathlib import Path

import pytest

import dynamokv
from dynamokv import Index, backup
from dynamokv.api.plumbing.calls import Scope
from dynamokv.bulk.plain_values import stored
from dynamokv.import_export.entries import row_of
from dynamokv.records.intents import INTENT
from dynamokv.testing import Ring
from tests.bulk.test_key_kinds import ITEM, exported, load
from tests.support.dead_callers import AFTER, BEFORE, abandon_transfer, balances

GOLDEN = (Path(__file__).parents[1] / "golden" / "export-v4.jsonl").read_bytes()
ATOMIC_ITEM = ITEM | {"atomic": True}

slow = pytest.mark.slow


@pytest.fixture
def other():
    """The member of an empty ring, which places its keys differently."""
    with Ring(1, partitions=4, seed=99) as ring:
        yield ring[0]


def users_of(kv):
    users = kv.atomic("users", indexes=[index := Index("email", lambda it: it, unique=True)])
    users.create_index(index)
    return users


def test_a_table_with_a_sort_column_becomes_atomic_items(other):
    rows = [{"id": "ada", "at": at} for at in (10, 9)]
    load(other, *rows, bucket="events", key_column="id", sort_column="at", atomic=True)
    events = other.atomic("events").ordered("ada")
    assert [row for _, row in events.items()] == rows[::-1]
    assert not events.add(dynamokv.sort_key(9), "again")


@slow
@pytest.mark.parametrize("format", backup.FORMATS)
def test_the_golden_export_survives_each_format(kv, other, format):
    backup.import_from(kv, io.BytesIO(GOLDEN))
    assert dict(kv.atomic("events").ordered("ada").items()) == {"0001": "joined"}
    assert len(exported(kv, bucket="events").splitlines()) == 2
    backup.import_from(other, io.BytesIO(exported(kv, format=format)), format=format)
    assert sorted(exported(other).splitlines()) == sorted(GOLDEN.splitlines())
    assert other.atomic("").ordered("ada").incr("visits") == 8


def test_an_intent_is_not_imported():
    with pytest.raises(ValueError, match="intent"):
        row_of(Scope(), ATOMIC_ITEM | {"value": stored(INTENT + b"\x80")}, {})


@slow
def test_a_backup_keeps_indexes(ring, kv, other, tmp_path):
    users_of(kv).ordered("guests")["ada"] = "a@x"
    ring.advance(1)
    backup.create(kv, tmp_path, share=1)
    backup.restore(other, tmp_path)
    with pytest.raises(dynamokv.UniqueViolation):
        users_of(other)["bob"] = "a@x"


@slow
@pytest.mark.parametrize("committed", [False, True])
@pytest.mark.parametrize(
    "bank_of", [lambda kv: kv.atomic("b"), lambda kv: kv.atomic("b").ordered("p")]
)
class TestTheIntentsOfADeadCaller:
    @pytest.fixture(autouse=True)
    def _abandoned(self, ring, kv, tmp_path, bank_of, committed):
        bank_of(kv).batch_put(BEFORE).raise_for_errors()
        ring.advance(1)
        backup.create(kv, tmp_path / "incremental", share=1)
        abandon_transfer(kv, bank_of(kv), committed=committed)
        ring.advance(1)

    @pytest.mark.parametrize("place", ["full", "incremental"])
    def test_backups_have_the_outcome(self, kv, tmp_path, bank_of, committed, place):
        for _ in range(2):
            assert backup.create(kv, tmp_path / place, share=1).keys == 2
            with Ring(1, partitions=4) as other:
                backup.restore(other[0], tmp_path / place)
                assert balances(bank_of(other[0])) == (AFTER if committed else BEFORE)

    def test_an_export_has_the_outcome(self, kv, other, bank_of, committed):
        backup.import_from(other, io.BytesIO(exported(kv)))
        assert balances(bank_of(other)) == (AFTER if committed else BEFORE)

    def test_a_restore_replaces_the_outcome(self, kv, tmp_path, bank_of, committed):
        backup.restore(kv, tmp_path / "incremental", overwrite=True)
        assert dict(bank_of(kv).items()) == (AFTER | BEFORE if committed else BEFORE)
