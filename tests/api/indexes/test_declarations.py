"""``indexes=`` only supplies functions: an index exists once it is stored."""

import io
import os
from contextlib import suppress
from pathlib import Path

import pytest

import dynamokv
from dynamokv import Index, IndexNotReady, UnfinishedIndex, UniqueViolation, UsageError, backup
from dynamokv.testing import Ring
from tests.api.indexes.test_indexed_writes import Operator
from tests.support.indexed import indexed, put_as_declared

EMAIL = Index("email", lambda it: it["email"], unique=True)
CITY = Index("city", field="city")
ADA = {"email": "a@x", "city": "Rome"}

WRITES = [
    lambda kv, users: users.put("eve", ADA),
    lambda kv, users: users.ordered("p").add("eve", ADA),
    lambda kv, users: users.batch_put({"eve": ADA}, partial=True).raise_for_errors(),
    lambda kv, users: kv.transact(lambda tx: tx[users].put("eve", ADA)),
]


def found(users, *query):
    return [it.key for it in users.query(*query)]


@pytest.mark.parametrize("write", WRITES)
def test_a_unique_declaration_refuses_writes_until_it_is_created(store, key, write):
    """It missed the old items, and took their values again."""
    store.atomic(key)["ada"] = ADA
    users = store.atomic(key, indexes=[EMAIL])
    with pytest.raises(UsageError, match=r"create_index.*staged=True"):
        write(store, users)
    with pytest.raises(IndexNotReady, match="create_index"):
        found(users, "email", "a@x")
    users.create_index(EMAIL)
    with pytest.raises(UniqueViolation):
        write(store, users)


@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("index", [CITY, Index("city", field="city", unique=True, staged=True)])
def test_any_other_declaration_writes_no_entry(simulated, key, write, index):
    users = simulated[0].atomic(key, indexes=[index])
    write(simulated[0], users)
    assert Operator(simulated, key).entries("city") == 0
    with pytest.raises(IndexNotReady):
        found(users, "city", "Rome")


@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("cure", ["create", "drop", "stage"])
def test_the_entries_of_an_earlier_release_refuse_writes(simulated, key, write, cure):
    put_as_declared(kv := simulated[0], key, CITY, {"ada": ADA})
    users = kv.atomic(key, indexes=[CITY])
    with pytest.raises(UsageError, match="create_index"):
        write(kv, users)
    if cure == "create":
        assert users.create_index(CITY) == (1, 0, 0, [])
    elif cure == "drop":
        kv.atomic(key).drop_index("city")
        assert Operator(simulated, key).entries("city") == 0
    else:
        users = kv.atomic(key, indexes=[Index("city", field="city", staged=True)])
    write(kv, users)
    assert cure != "create" or sorted(found(users, "city", "Rome")) == ["ada", "eve"]


def test_a_unique_index_that_was_never_created_can_be_dropped(simulated, key):
    users = simulated[0].atomic(key, indexes=[EMAIL])
    assert not users.drop_index("email")
    users["ada"] = ADA


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (lambda it: it, str.lower),
        (lambda it: None if it == "Ada" else it, lambda it: it),
        (lambda it: it, lambda it: None if it == "Ada" else it),
    ],
)
def test_a_creation_notices_a_changed_function(simulated, key, old, new):
    users = indexed(simulated[0], key, [Index("i", old, unique=True)])
    users.batch_put({it: it for it in ("Ada", "bob", "eve")})
    with pytest.raises(UsageError, match=r"'Ada'.*new name"):
        indexed(simulated[1], key, [Index("i", new, unique=True)])
    indexed(simulated[1], key, [Index("i", lambda it: old(it[:]), unique=True)])


def test_an_index_that_an_earlier_release_has_marked_as_incomplete_is_built(simulated, key):
    users, operator = (
        simulated[0].atomic(key, indexes=[EMAIL], timeout=0.3),
        Operator(simulated, key),
    )
    simulated[0].atomic(key)["ada"] = ADA
    operator.create(EMAIL)
    operator.change(lambda it: it._replace(indexes=(it.indexes[0]._replace(was_declared=True),)))
    assert users.indexes()[0].state == "building"
    with pytest.raises(IndexNotReady):
        found(users, "email", "a@x")
    users.create_index(EMAIL)
    assert found(users, "email", "a@x") == ["ada"]


def test_a_repair_sends_an_index_without_an_odd_item_back_to_building(simulated, key):
    (users := simulated[0].atomic(key))["ada"] = {"tags": [*range(101)]}
    Operator(simulated, key).create(Index("tag", each="tags"))
    for repair, state in (False, "ready"), (True, "building"):
        assert users.check_index("tag", repair=repair).left_out_count == 1
        assert users.indexes()[0].state == state


def test_an_old_export_with_the_entries_of_a_declaration_is_imported():
    data = (Path(__file__).parents[2] / "golden" / "export-declared-index-0.9.0.jsonl").read_bytes()
    with Ring(1, partitions=4) as ring:
        assert backup.import_from(ring[0], io.BytesIO(data)).written == 1
        check_ada(ring[0])


def test_an_old_backup_with_the_entries_of_a_declaration_is_restored():
    with Ring(1, partitions=4) as ring:
        backup.restore(
            ring[0], Path(__file__).parents[2] / "golden" / "backup-declared-index-0.9.0"
        )
        check_ada(ring[0])


def check_ada(kv):
    users = kv.atomic("users", indexes=[EMAIL])
    with pytest.raises(UsageError, match="create_index"):
        users["eve"] = ADA
    users.create_index(EMAIL)
    assert [it.value for it in users.query("email", "a@x")] == [ADA]


@pytest.mark.slow
@pytest.mark.parametrize("on_disk", [False, True])
def test_a_full_ring_drops_an_index_and_creates_none(tmp_path, on_disk):
    bound = {"data_dir": tmp_path, "data_bytes_max": "8MiB"}
    with dynamokv.join(**(bound if on_disk else {"memory_bytes_max": "1MiB"})) as kv:
        users = indexed(kv, "users", [CITY], type=dict[str, str])
        users.batch_put({str(it): ADA for it in range(40)})
        with suppress(dynamokv.Overloaded):
            for number in range(100):
                kv.put(str(number), os.urandom(1_000_000))
        with pytest.raises(dynamokv.Overloaded):
            kv.atomic("users").create_index(Index("email", field="email"))
        assert users.drop_index("city", timeout=30)
        assert (users.indexes(), kv.atomic("dynamokv.indexes").estimated_count()) == ([], 0)


def test_the_error_for_a_missing_index_is_public_and_names_the_others(simulated, key):
    users = simulated[0].atomic(key, indexes=[Index("status", field="status")])
    with pytest.raises(UnfinishedIndex, match="has no index 'status': call create_index"):
        list(users.query("status", "open"))
    users.create_index(Index("city", field="city"))
    with pytest.raises(UnfinishedIndex, match="has no index 'status', only 'city': call"):
        list(users.query("status", "open"))
