"""Advice of backups, restores and imports, and advice to use them."""

from __future__ import annotations

import io
import json
import shlex
from random import Random
from unittest.mock import patch

import pytest

import dynamokv
from dynamokv import Index, backup
from dynamokv.api.atomic.bucket_catalog import CATALOG_BUCKET
from dynamokv.api.large.bucket import LargeBucket
from dynamokv.backup import lists
from dynamokv.bulk.snapshot import RingSnapshot
from dynamokv.cli import main
from dynamokv.protocol.base.effects import Manage
from dynamokv.testing.ring import Ring
from dynamokv.wire.messages import Management, ManageRequest
from tests.advice.following import command_in, refusal, said
from tests.advice.simulated import (
    ITEMS,
    assert_serves,
    fill,
    line_with,
    listen,
    restart,
    run,
)

pytestmark = pytest.mark.slow


@pytest.fixture
def ring():
    with Ring(1, partitions=4) as ring:
        fill(ring)
        ring.advance(30)  # until it has its trees, by which a backup finds unchanged partitions
        yield ring


@pytest.fixture
def new():
    with Ring(1, partitions=4, seed=1) as ring:
        yield ring


def exported(kv, **options):
    backup.export_to(kv, file := io.BytesIO(), **options)
    return io.BytesIO(file.getvalue())


def test_an_empty_location_can_be_restored_after_the_named_command(ring, new, tmp_path):
    words = command_in(refusal(backup.restore, new[0], tmp_path))
    assert run(ring, [*words, ring[0].address, str(tmp_path)]) == 0
    backup.restore(new[0], tmp_path)
    assert_serves(new[0])


def test_a_file_of_a_backup_is_loaded_by_the_command_that_the_import_names(ring, new, tmp_path):
    backup.create(ring[0], tmp_path)
    words = command_in(refusal(backup.import_from, new[0], next(tmp_path.rglob("manifest"))))
    assert run(new, [*words, new[0].address, str(tmp_path)]) == 0
    assert_serves(new[0])


@pytest.mark.parametrize("harm", ["cut", "flipped"])
@pytest.mark.parametrize("kind", ["data", "list", "manifest"])
def test_a_new_backup_is_whole_once_the_damaged_file_is_aside(ring, new, tmp_path, kind, harm):
    backup.create(ring[0], location := tmp_path / "backups")
    file = next(location.rglob(f"*{kind}*"))
    data = file.read_bytes()
    file.write_bytes(data[:-9] + (b"" if harm == "cut" else bytes(it ^ 1 for it in data[-9:])))
    message = refusal(backup.restore, new[0], location)
    said(message, "move this file aside and make a new backup")
    (location / said(message, r"backup file (\S+)")).rename(tmp_path / "aside")
    ring.advance(1)
    backup.create(ring[0], location)
    backup.restore(new[0], location, keep_existing=True)
    assert_serves(new[0])


def test_a_backup_that_lacks_keys_is_replaced_where_its_error_says(
    ring, new, tmp_path, monkeypatch
):
    """In the same location, a new backup took over the partition that lacked a key."""
    item_of = lists.item_of
    with monkeypatch.context() as patch:
        patch.setattr(lists, "item_of", lambda entries: item_of(entries[1:]))
        backup.create(ring[0], tmp_path / "old")
    message = refusal(backup.restore, new[0], tmp_path / "old")
    location = tmp_path / ("new" if "another location" in said(message, "new backup.*") else "old")
    ring.advance(1)
    backup.create(ring[0], location)
    backup.restore(new[0], location, keep_existing=True)
    assert_serves(new[0])


def test_a_backup_has_a_snapshot_once_the_named_check_passes(tmp_path):
    with Ring(3, partitions=4) as ring:
        ring[0].atomic().put("key", 1)
        with patch.object(RingSnapshot, "_tell", return_value={}):  # no member answers
            message = refusal(backup.create, ring[0], tmp_path)
            ring[0].atomic().put("key", 2)
            accepting = {said(message, r"(\w+)=True"): True}
            assert not backup.create(ring[0], tmp_path, **accepting).consistent
        assert run(ring, [*shlex.split(said(message, "`(.*)`")), ring[0].address]) == 0
        assert backup.create(ring[0], tmp_path).consistent


def test_all_siblings_are_restored_after_the_named_command(ring, tmp_path):
    for value in range(3):
        ring[0].put("busy", value, context=dynamokv.REPLACE_NOTHING)
    backup.create(ring[0], tmp_path)
    with Ring(1, partitions=4, sibling_cap=2, rollback_to="0.9.0") as small:
        (command,) = command_in(refusal(backup.restore, small[0], tmp_path))
        restart(small, rollback_to="")
        assert run(small, [command, small[0].address]) == 0
        backup.restore(small[0], tmp_path, keep_existing=True)
        assert sorted(small[0].read("busy").values) == [0, 1, 2]


@pytest.mark.parametrize("ttl", [None, 3600], ids=["result", "session"])
def test_a_large_entry_is_imported_after_the_bucket_that_the_error_names(ring, new, ttl):
    """A large session without its parts was counted as expired, and the import succeeded."""
    page = Random(0).randbytes(3 << 20)
    LargeBucket(ring[0].atomic("pages"), is_lasting=not ttl).put("home", page, ttl=ttl)
    pages = LargeBucket(new[0].atomic("pages"), is_lasting=True)
    pages.put("home", "old")
    lines = exported(ring[0]).readlines()

    def load(bucket):
        file = io.BytesIO(b"".join(it for it in lines if json.loads(it).get("bucket") == bucket))
        backup.import_from(new[0], file, overwrite=True)

    message = refusal(load, "pages")
    assert pages.get("home") == "old"
    load(said(message, r"import the bucket (\S+) first"))
    load("pages")
    assert pages.get("home") == page


def test_items_are_imported_once_the_named_command_has_dropped_an_index(ring, new):
    index = Index("email", lambda user: user["email"])
    ring[0].atomic("users").put("ada", {"email": "a"})
    (users := new[0].atomic("users", indexes=[index])).create_index(index)
    words = command_in(refusal(backup.import_from, new[0], exported(ring[0])))
    command, action = words
    assert run(new, [command, new[0].address, action, "email", "--bucket", "users"]) == 0
    backup.import_from(new[0], exported(ring[0]))
    assert users.create_index(index).items == 1


def test_a_restore_ends_without_the_duplicate_that_the_named_command_shows(ring, tmp_path, capsys):
    users = ring[0].atomic("users")
    users.create_index(Index("email", field="email", unique=True))
    users["ada"] = {"email": "a"}
    backup.create(ring[0], tmp_path)
    ring[0].atomic("dynamokv.indexes").ordered(dynamokv.sort_key("users", "email", "a")).clear()
    users["twin"] = {"email": "a"}
    command, action = command_in(refusal(backup.restore, ring[0], tmp_path, keep_existing=True))
    assert run(ring, [command, ring[0].address, action, "email", "--bucket", "users"])
    users[said(capsys.readouterr().out, r"duplicate: (\w+)")] = {"email": "b"}
    backup.restore(ring[0], tmp_path, keep_existing=True)


def test_the_command_that_an_import_offers_creates_the_index_of_the_model(ring, caplog):
    def keys(name):
        return {"KeyAttributes": {"PartitionKey": {"AttributeName": name}}}

    table = {"TableName": "users", "TableData": [{"id": {"S": "ada"}, "city": {"S": "London"}}]}
    table |= keys("id") | {"GlobalSecondaryIndexes": [{"IndexName": "city", **keys("city")}]}
    model = io.BytesIO(json.dumps({"DataModel": [table]}).encode())
    backup.import_from(ring[0], model, format="dynamodb", bucket="users", atomic=True)
    words = said(caplog.text, "python -m dynamokv (.*)").replace("$RING_URL", ring[0].address)
    assert run(ring, shlex.split(words)) == 0
    assert [it.state for it in ring[0].atomic("users").indexes()] == ["ready"]


def test_indexes_whose_catalog_was_overwritten_are_restored_into_a_new_ring(ring, new, tmp_path):
    ring[0].atomic("users").create_index(Index("city", field="city"))
    backup.create(ring[0], tmp_path)
    catalogs = ring[0].atomic(CATALOG_BUCKET)
    catalogs.put(next(iter(catalogs.keys())), "something else")
    said(refusal(ring[0].atomic("users").indexes), "restore a backup into a new ring")
    backup.restore(new[0], tmp_path)
    assert [it.state for it in new[0].atomic("users").indexes()] == ["ready"]


@pytest.mark.parametrize("source", ["log", "error"])
def test_the_named_command_saves_the_writes_of_a_member_that_left_in_a_cut(source, tmp_path):
    with Ring(5, partitions=8) as ring:
        heard = listen(ring.cluster)
        holder = max(ring, key=lambda it: it.node_id)
        others = [it for it in ring if it is not holder]
        client = ring.client(others)
        ring.partition([holder])
        ring.advance(3)
        assert not holder.batch_put(ITEMS, consistency="ANY").errors
        leave = ManageRequest(0, 0, 0, Management.LEAVE, [holder.address], 0, False)
        holder.session.process.feed(Manage(ticket := 10**6, leave))
        client.leave(holder.address)
        ring.heal()
        ring.advance(10)
        holder.session.stop()
        for path, data in holder.session.machine.disk.contents().items():
            (tmp_path / "kept").mkdir(exist_ok=True)
            (tmp_path / "kept" / path.name).write_bytes(data)
        error = holder.session.process.replies[ticket].detail
        words = command_in(line_with(heard, "undelivered") if source == "log" else error)
        assert others[0].get("key 1") is None
        assert main([*words, str(tmp_path / "kept"), str(tmp_path / "saved")]) == 0
        backup.restore(others[0], tmp_path / "saved")
        assert_serves(others[0])
