"""Stored indexes in backups, restores, exports and imports: complete, or not ready."""

import io
import json
import pickle
import shlex
from contextlib import closing
from pathlib import Path

import pytest

import dynamokv
from dynamokv import Index, UniqueViolation, UsageError, backup
from dynamokv.api.atomic import bucket_catalog
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.plumbing.calls import Scope
from dynamokv.backup import reader
from dynamokv.backup.catalog import Catalog
from dynamokv.backup.targets import open_target
from dynamokv.bulk import ring_indexes, ring_writes
from dynamokv.cli import main
from dynamokv.import_export.entries import row_of
from dynamokv.testing import Ring
from tests.bulk.test_key_kinds import exported, load
from tests.support.indexed import put_as_declared

GOLDEN = (Path(__file__).parents[1] / "golden" / "export-v5.jsonl").read_bytes()
EMAIL = Index("email", field="email", unique=True)
BY_FUNCTION = Index("email", lambda user: user["email"], unique=True)
DEFINITION = {"name": "email", "field": "email", "unique": True}

slow = pytest.mark.slow


@pytest.fixture
def kv():
    with Ring(1, partitions=4) as ring:
        yield ring[0]


@pytest.fixture
def other():
    with Ring(1, partitions=2, seed=99) as ring:
        yield ring[0]


@pytest.fixture(params=["backup", "export", "export of the bucket"])
def save(request, tmp_path):
    """Saves a ring, and returns what loads it into another."""

    def save(kv):
        if request.param == "backup":
            backup.create(kv, tmp_path, share=1)
            return lambda to, overwrite=False: backup.restore(
                to, tmp_path, overwrite=overwrite, keep_existing=not overwrite
            )
        data = exported(kv, bucket=None if request.param == "export" else "users")
        return lambda to, **options: backup.import_from(to, io.BytesIO(data), **options)

    return save


def fill(kv, index=None, **emails):
    users = kv.atomic("users")
    for name, email in emails.items():
        users[name] = {"email": email}
    if index:
        users = kv.atomic("users", indexes=[index] if index.key else [])
        users.create_index(index)
    return users


def user(name, email):
    return {"bucket": "users", "key": name, "value": {"email": email}, "atomic": True}


def states(kv, bucket="users"):
    return {it.name: it.state for it in kv.atomic(bucket).indexes()}


def entries(kv):
    return [*kv.atomic("dynamokv.indexes").partition_keys()]


def owners(kv, *emails):
    return [it.key for email in emails for it in kv.atomic("users").query("email", email)]


@slow
def test_an_index_comes_back_with_its_fence(kv, other, save):
    fill(kv, EMAIL, ada="a", bob="b")
    fill(kv).ordered("guests")["cy"] = {"email": "c"}
    copy = save(kv)
    for _ in range(2):
        copy(other)
        assert states(other) == {"email": "ready"}
    fill(other, dan="d")
    assert owners(other, *"abcd") == ["ada", "bob", "cy", "dan"]
    with pytest.raises(UniqueViolation):
        fill(other, eve="a")


@slow
def test_a_ready_index_stays_complete_whatever_the_entries_of_the_file_say(kv, other, save):
    """The file has a stale entry for b, which would replace that of bob."""
    put_as_declared(kv, "users", EMAIL, {"ada": {"email": "b"}})
    fill(kv, ada="a")
    fill(other, EMAIL, ada="old", bob="b")
    save(kv)(other, overwrite=True)
    assert owners(other, "a", "b", "old") == ["ada", "bob"]
    assert other.atomic("users").check_index("email")[:3] == (2, 0, 0)


@slow
def test_an_interrupted_restore_makes_no_index_ready(kv, other, tmp_path, monkeypatch):
    def interrupt(progress):
        if progress.keys == 12:
            raise KeyboardInterrupt

    monkeypatch.setattr(reader, "KEYS_A_REPORT", 1)
    monkeypatch.setattr(ring_writes, "SINGLES_AT_ONCE", 1)
    fill(kv, EMAIL, **{it: it for it in "abcdef"})
    assert backup.create(kv, tmp_path, share=1).keys == 13
    with pytest.raises(KeyboardInterrupt):
        backup.restore(other, tmp_path, progress=interrupt)
    assert states(other) == {}
    backup.restore(other, tmp_path, keep_existing=True)
    assert owners(other, *"abcdef") == [*"abcdef"]


@slow
def test_only_building_and_ready_indexes_count(kv, other, save):
    users = Internals(fill(kv, ada="a"))
    for step in (
        lambda it: it.with_index(EMAIL),
        lambda it: it.with_index(Index("gone", field="email")).with_dropping("gone"),
    ):
        users.run(bucket_catalog.change(users.scope, step))
    save(kv)(other)
    assert (states(other), owners(other, "a")) == ({"email": "ready"}, ["ada"])


@slow
def test_a_restore_that_is_interrupted_in_a_build_ends_with_all_indexes(
    kv, other, save, monkeypatch
):
    def interrupt(*_):
        raise KeyboardInterrupt

    fill(kv, EMAIL, ada="a").create_index(Index("second", field="email"))
    copy = save(kv)
    with monkeypatch.context() as patch:
        patch.setattr(Internals, "build_index", interrupt)
        with pytest.raises(KeyboardInterrupt):
            copy(other)
    copy(other)
    assert states(other) == {"email": "ready", "second": "ready"}


@slow
def test_a_build_that_lacks_an_owner_fails_the_restore_in_time(tmp_path, monkeypatch):
    """The restore waited for as long as the member was down."""
    monkeypatch.setattr(ring_indexes, "RETRY_SECONDS", 20.0)
    with Ring(3, partitions=4) as ring:
        kv = ring[0]
        fill(kv, EMAIL, ada="a").create_index(Index("second", field="email"))
        backup.create(kv, tmp_path, share=1)
        ring.crash(2)
        ring.advance(10)
        began = Internals(kv).clock.monotonic()
        with pytest.raises(UsageError, match=r"'email'.*--keep-existing.*'second'"):
            backup.restore(kv, tmp_path, bucket="users", into="old")
        assert 20 <= Internals(kv).clock.monotonic() - began < 40
        assert kv.atomic("old")["ada"] == kv.atomic("users")["ada"]
        ring.restart(2)
        backup.restore(kv, tmp_path, bucket="users", into="old", keep_existing=True)
        assert [it.state for it in kv.atomic("old").indexes()] == ["ready", "ready"]


@slow
def test_the_definitions_of_the_ring_stay(kv, other, save, caplog):
    fill(kv, EMAIL, ada="a").create_index(Index("second", field="email"))
    users = fill(other, Index("email", field="email"), bob="b")
    save(kv)(other, overwrite=True)
    assert [(it.name, it.unique, it.state) for it in users.indexes()] == [("email", False, "ready")]
    assert (owners(other, "a", "b"), len(entries(other))) == (["ada", "bob"], 2)
    assert [it.split("'")[3] for it in caplog.messages] == ["email", "second"]


@slow
@pytest.mark.parametrize("was_stored", [True, False])
def test_a_dropped_index_and_its_entries_stay_dropped(kv, save, was_stored):
    """A restore brought back an index whose function was gone, and all writes failed."""
    users = kv.atomic("users", indexes=[BY_FUNCTION])
    put_as_declared(kv, "users", BY_FUNCTION, {"ada": {"email": "a"}})
    if was_stored:
        users.create_index(BY_FUNCTION)
    copy = save(kv)
    users.create_index(BY_FUNCTION)
    users.drop_index("email")
    copy(kv, overwrite=True)
    fill(kv, bob="b")
    assert (states(kv), entries(kv)) == ({}, [])


@slow
@pytest.mark.parametrize("overwrite", [True, False])
@pytest.mark.parametrize("file_has_index", [True, False])
def test_a_restore_repairs_a_ready_index(kv, save, overwrite, file_has_index):
    """All items were there after a loss and a restore, but the ready index lacked some."""
    fill(kv, EMAIL if file_has_index else None, ada="a", bob="b")
    copy = save(kv)
    fill(kv, EMAIL)
    kv.atomic("dynamokv.indexes").ordered(dynamokv.sort_key("users", "email", "a")).clear()
    assert owners(kv, "a", "b") == ["bob"]
    copy(kv, overwrite=overwrite)
    assert owners(kv, "a", "b") == ["ada", "bob"]


@slow
def test_a_restore_fails_if_a_hole_in_a_ready_index_has_let_a_duplicate_in(kv, save):
    users = fill(kv, EMAIL, ada="a")
    copy = save(kv)
    kv.atomic("dynamokv.indexes").ordered(dynamokv.sort_key("users", "email", "a")).clear()
    users["twin"] = {"email": "a"}
    with pytest.raises(UsageError, match="index check"):
        copy(kv)


@slow
def test_a_reserved_bucket_gets_no_catalog(kv):
    with pytest.raises(UsageError, match="reserved"):
        load(kv, {"bucket": "dynamokv.indexes", "value": [DEFINITION], "indexes": True})
    assert Internals(kv).stored_indexes() == []


@slow
def test_an_index_by_a_function_stays_building(kv, other, save, caplog):
    fill(kv, BY_FUNCTION, ada="a")
    copy = save(kv)
    for _ in range(2):
        copy(other)
    assert states(other) == {"email": "building"}
    assert "create_index" in caplog.text
    with pytest.raises(UsageError, match="declare"):
        fill(other, bob="b")
    with pytest.raises(dynamokv.IndexNotReady, match="create_index"):  # it took a duplicate
        other.atomic("users", indexes=[BY_FUNCTION])["eve"] = {"email": "a"}
    assert [it.key for it in fill(other, BY_FUNCTION).query("email", "a")] == ["ada"]
    caplog.clear()
    copy(other)
    assert (states(other), caplog.text) == ({"email": "ready"}, "")


@slow
def test_an_import_stops_at_an_index_by_a_function(kv, monkeypatch):
    monkeypatch.setattr(ring_writes, "SINGLES_AT_ONCE", 1)
    users = fill(kv, BY_FUNCTION)
    with pytest.raises(UsageError, match="index drop"):
        load(kv, user("ada", "a"), {"key": "later", "value": 1})
    assert ([*users], [*kv]) == ([], [])


@slow
def test_an_import_names_each_row_that_an_index_refuses(kv, caplog):
    users = fill(kv, EMAIL, ada="a")
    with pytest.raises(UsageError, match="left out: 2"):
        load(kv, user("twin", "a"), user("odd", {}), user("bob", "b"))
    assert (sorted(users), owners(kv, "a", "b")) == (["ada", "bob"], ["ada", "bob"])
    assert sorted(it.split("'")[1] for it in caplog.messages) == ["odd", "twin"]


@slow
def test_duplicates_leave_their_index_building_and_stop_no_other(kv):
    definitions = [DEFINITION, {"name": "second", "field": "email"}]
    entry = {"bucket": "users", "value": definitions, "indexes": True}
    with pytest.raises(UsageError, match=r"'ada'|'twin'"):
        load(kv, entry, user("ada", "a"), user("twin", "a"))
    assert states(kv) == {"email": "building", "second": "ready"}


@slow
def test_definitions_follow_a_renamed_bucket(kv, other):
    kv.atomic("").create_index(EMAIL)
    kv.atomic("")["ada"] = {"email": "a"}
    backup.import_from(other, io.BytesIO(exported(kv, bucket="")), bucket="users")
    assert (states(other, ""), owners(other, "a")) == ({}, ["ada"])


@slow
@pytest.mark.parametrize("format", backup.FORMATS)
def test_the_golden_export_survives_each_format(kv, other, format):
    assert backup.import_from(kv, io.BytesIO(GOLDEN)).written == 1
    backup.import_from(other, io.BytesIO(exported(kv, format=format)), format=format)
    assert exported(other, bucket="users") == GOLDEN
    assert exported(other).splitlines()[0] == GOLDEN.splitlines()[0]
    other.atomic("others").put("k", 1)
    assert b"indexes" not in exported(other, bucket="others")
    assert states(other) == {"email": "ready", "tag": "ready", "initial": "building"}


@slow
def test_the_serializer_of_the_handle_changes_no_index(kv, tmp_path):
    fill(kv, EMAIL, ada="a")
    backup.create(kv, tmp_path, share=1)
    with Ring(1, partitions=2, serializer=pickle) as ring:
        for _ in range(2):
            backup.restore(ring[0], tmp_path, overwrite=True)
        assert states(ring[0]) == {"email": "ready"}


@slow
def test_a_manifest_says_whether_its_backup_has_catalogs(tmp_path):
    def has_catalogs(kv):
        name = backup.create(kv, tmp_path, share=1).name
        with closing(open_target(tmp_path)) as target:
            return Catalog(target).manifest(name).has_catalogs

    with Ring(1, partitions=4) as ring:
        assert not has_catalogs(ring[0])
        users = fill(ring[0], EMAIL)
        ring.advance(1)
        assert has_catalogs(ring[0])
        assert has_catalogs(ring[0]), "all partitions are taken over unread"
        users.drop_index("email")
        assert (has_catalogs(ring[0]), exported(ring[0])) == (True, b"")  # keeps the drop


@slow
def test_a_damaged_catalog_is_saved_but_not_restored(kv, other, tmp_path):
    fill(kv, ada="a")
    kv.atomic("dynamokv.catalog")[dynamokv.sort_key("users")] = "damaged"
    assert b"damaged" in exported(kv)
    backup.create(kv, tmp_path, share=1)
    with pytest.raises(UsageError, match="no catalog"):
        backup.restore(other, tmp_path)
    assert ([*other.atomic("users")], states(other)) == (["ada"], {})


@pytest.mark.parametrize(
    ("entry", "named"),
    [
        ({"value": DEFINITION}, "list"),
        ({"value": ["email"]}, "name"),
        ({"value": [DEFINITION | {"uniqe": True}]}, "unique"),
        ({"value": [{"name": "email"}]}, "field"),
        ({"value": [DEFINITION | {"function": True}]}, "one of"),
        ({"value": [DEFINITION, {"name": "email", "each": "tags"}]}, "'email'"),
        ({"value": [], "key": "k"}, "'key'"),
    ],
)
def test_a_faulty_definition_is_refused(entry, named):
    with pytest.raises(ValueError, match=named):
        row_of(Scope(), entry | {"indexes": True}, {})


@slow
def test_the_commands_for_the_indexes_of_a_model_work(tmp_path, caplog):
    def keys(*names):
        kinds = zip(("PartitionKey", "SortKey"), names, strict=False)
        return {"KeyAttributes": {kind: {"AttributeName": name} for kind, name in kinds}}

    indexes = [
        {"IndexName": "-by-state"} | keys("-state", "total"),
        {"IndexName": "minus"} | keys("state", "-total"),
        {"IndexName": "dotted"} | keys("a.b"),
        {"IndexName": "faulty"},
    ]
    item = {"id": {"S": "a"}, "-state": {"S": "OPEN"}, "total": {"N": "7"}}
    table = {"TableName": "t", "GlobalSecondaryIndexes": indexes, "TableData": [item]} | keys("id")
    (path := tmp_path / "model.json").write_text(json.dumps({"DataModel": [table]}))
    with dynamokv.join("127.0.0.1:0", partitions=2) as kv:
        assert main(["import", kv.address, str(path), "--bucket=my orders", "--atomic"]) == 0
        (command,) = [it for it in caplog.messages if "$RING_URL" in it]
        assert main(shlex.split(command.replace("$RING_URL", kv.address))[3:]) == 0
        found = kv.atomic("my orders").query("-by-state", "OPEN", start=7)
        assert [it.key for it in found] == ["a"]
    assert all(f"{it!r} needs a function" in caplog.text for it in ("dotted", "minus"))


@slow
def test_a_declaration_of_an_index_that_was_left_out_answers_no_query(kv, other, save):
    fill(kv, BY_FUNCTION, ada="a")
    other.atomic("users").create_index(Index("city", field="city"))
    with pytest.raises(UsageError, match="left out"):
        save(kv)(other)
    with pytest.raises(dynamokv.IndexNotReady, match="create_index"):
        list(other.atomic("users", indexes=[BY_FUNCTION]).query("email", "a"))


@slow
@pytest.mark.parametrize("stored", [Index("city", field="city"), BY_FUNCTION])
def test_a_dropped_name_stays_dropped_in_a_new_ring(kv, other, tmp_path, stored):
    """After the drop of a bucket's only index, its declaration answered that nothing matches."""
    users = fill(kv, BY_FUNCTION, ada="a")
    users.create_index(stored)
    users.drop_index("email")
    backup.create(kv, tmp_path, share=1)
    backup.restore(other, tmp_path)
    with pytest.raises(dynamokv.IndexNotReady, match="dropped"):
        list(other.atomic("users", indexes=[BY_FUNCTION]).query("email", "a"))
    # A process that still declares the index as unique may write, as it could after the drop.
    outdated = other.atomic("users", indexes=[Index("email", field="email", unique=True)])
    assert outdated.put("bob", {"email": "a"})


def test_the_entries_of_an_interrupted_drop_are_not_restored(kv, other, tmp_path):
    users = fill(kv, EMAIL, **{f"u{at}": f"{at}@x" for at in range(140)})
    with pytest.raises(ZeroDivisionError):
        users.drop_index("email", progress=lambda _: 1 / 0)
    assert entries(kv)
    backup.create(kv, tmp_path, share=1)
    backup.restore(other, tmp_path)
    assert (entries(other), states(other)) == ([], {})


@pytest.mark.parametrize("cure", ["create_index", "drop_index"])
def test_a_restore_that_leaves_out_a_unique_index_fails_until_that_is_settled(
    kv, other, tmp_path, cure
):
    """The application had already created another index, and the new ring then took duplicates."""
    email = Index("email", field="email", unique=True)
    kv.atomic("users").create_index(email)
    kv.atomic("users")["ada"] = {"email": "a@x"}
    backup.create(kv, tmp_path, share=1)
    users = other.atomic("users")
    users.create_index(Index("city", field="city"))
    with pytest.raises(UsageError, match=cure):
        backup.restore(other, tmp_path)
    assert users["ada"] == {"email": "a@x"}
    getattr(users, cure)(email if cure == "create_index" else email.name)
    assert backup.restore(other, tmp_path, keep_existing=True).kept == 1
