"""Sets keep their items through a backup and an export, and can be changed afterwards."""

from __future__ import annotations

import io
import itertools
import json

import cbor2
import pytest

from dynamokv import TooManySiblings, UsageError, backup, limits
from dynamokv.api.sets.calls import SET_BYTES_MAX
from dynamokv.bulk import ring_writes, saved_records, sets
from dynamokv.bulk.ring_rows import single_version
from dynamokv.import_export.exports import FORMATS
from dynamokv.testing.ring import Ring
from tests.api.sets.test_sets import Salted, sides_of
from tests.support.handles import scope_of

SAVED = {"ada": {"milk", ("eggs", 6), b"\xff"}, "bob": {"pen"}}


@pytest.fixture(scope="module")
def source():
    """A ring whose sets have siblings. The newest of ``bob`` is empty, and ``eve`` merges to
    nothing."""
    with Ring(3, partitions=16) as ring:
        carts = ring[0].sets("carts")
        carts.add("ada", "tea", "milk")
        carts.add("eve", 1, 2)
        a, b, c = sides_of(ring)
        a.discard("ada", "tea")
        b.add("ada", ("eggs", 6), b"\xff")
        a.add("bob", "pen", ttl=1000)
        c.add("bob", "ink")
        c.delete("bob")
        a.discard("eve", 1)
        b.discard("eve", 2)
        ring.heal()
        ring.advance(60)
        yield ring


@pytest.fixture(scope="module")
def saved(source, tmp_path_factory):
    folder = tmp_path_factory.mktemp("backup")
    backup.create(source.client(), folder)
    return folder


def exported(store, format="jsonl"):
    file = io.BytesIO()
    backup.export_to(store, file, format=format)
    return io.BytesIO(file.getvalue())


def expiries(store):
    return {entry["key"]: entry.get("expires") for entry in map(json.loads, exported(store))}


@pytest.mark.slow
def test_restored_sets_have_their_items_and_merge_again(source, saved, ring, kv):
    assert backup.restore(kv, saved).written == 2
    carts = kv.sets("carts")
    assert dict(carts.items()) == SAVED
    a, b, _ = sides_of(ring)
    a.discard("ada", "milk", b"\xff")
    b.add("ada", "tea")
    ring.heal()
    assert carts.get("ada", consistency="ALL") == {"tea", ("eggs", 6)}
    assert backup.restore(kv, saved, keep_existing=True).written == 0
    assert expiries(kv) == expiries(source[0])


@pytest.mark.slow
def test_overwriting_removes_the_present_items_for_good(saved, ring, kv):
    kv.sets("carts").add("ada", "stale")
    kv.bucket("carts").put("bob", "ordinary")
    ring.advance(1)
    ring.partition(["n1"], ["n2", "n3", kv])
    ring["n1"].sets("carts").add("ada", "concurrent", consistency="ONE")
    backup.restore(kv, saved, overwrite=True)
    ring.heal()
    carts = kv.sets("carts", consistency="ALL")
    assert (carts.get("ada"), carts.get("bob")) == ({*SAVED["ada"], "concurrent"}, {"pen"})


def test_a_restore_brings_back_what_the_same_ring_has_deleted(ring, kv, tmp_path):
    carts = kv.sets("carts")
    carts.add("ada", "tea")
    carts.add("ada", "milk")
    backup.create(kv, tmp_path)
    carts.delete("ada")
    assert backup.restore(kv, tmp_path).written == 1
    assert carts.get("ada") == {"tea", "milk"}


@pytest.mark.slow
def test_an_interrupted_restore_of_an_oversized_set_is_completed(ring, kv, tmp_path, monkeypatch):
    items = [letter * (SET_BYTES_MAX - 1000) for letter in "abc"]
    for side, item in zip(sides_of(ring), items, strict=True):
        side.add("ada", item)
    ring.heal()
    ring.advance(60)
    backup.create(kv, tmp_path)

    def interrupt(reply):
        if next(replies) == 1:  # the first has marked the key as unfinished
            raise KeyboardInterrupt

    replies = itertools.count()

    with Ring(1, seed=9) as other:
        with monkeypatch.context() as patched:
            patched.setattr(ring_writes, "_check", interrupt)
            with pytest.raises(KeyboardInterrupt):
                backup.restore(other[0], tmp_path)
        assert len(other[0].sets("carts").get("ada")) == 2
        written = [backup.restore(other[0], tmp_path, keep_existing=True).written for _ in range(2)]
        assert written == [1, 0]
        assert other[0].sets("carts").get("ada") == set(items)


def set_entry(items, key="ada"):
    return {"bucket": "carts", "key": key, "value": items, "set": True}


def lines_of(*entries):
    return io.BytesIO("\n".join(map(json.dumps, entries)).encode())


@pytest.mark.slow
def test_the_largest_set_is_imported_whole_and_a_larger_one_is_refused():
    size = saved_records.IMPORTED_SET_BYTES_MAX // 32
    fitting, larger = ([f"{n:02}" + "x" * it for n in range(32)] for it in (size - 30, size))
    with Ring(1, partitions=4) as ring:
        with pytest.raises(UsageError, match=r"^line 2: the set has .* over several keys"):
            backup.import_from(ring[0], lines_of(set_entry(fitting), set_entry(larger, "bob")))
        assert dict(ring[0].sets("carts").items()) == {"ada": set(fitting)}
    assert sum(map(len, fitting)) > 0.99 * limits.RECORD_BYTES_MAX


@pytest.mark.parametrize("before", [set(), {"tea"}])
def test_a_set_beyond_the_sibling_cap_is_left_out_whole_during_an_upgrade(monkeypatch, before):
    monkeypatch.setattr(sets, "SET_BYTES_MAX", 110)
    file = lines_of(set_entry([letter * 100 for letter in "abc"]), set_entry(["pen"], "bob"))
    with Ring(1, partitions=4, sibling_cap=2, rollback_to="0.9.0") as ring:
        carts = ring[0].sets("carts")
        carts.add("ada", *before)
        with pytest.raises(TooManySiblings, match=r"'ada' in the bucket 'carts'.*finish-upgrade"):
            backup.import_from(ring[0], file, overwrite=True)
        assert (carts.get("ada"), carts.get("bob")) == (before, {"pen"})


def test_a_discarded_part_of_a_large_set_is_not_imported_again(kv, monkeypatch):
    """What the discard had left was taken for an interrupted import."""
    monkeypatch.setattr(sets, "SET_BYTES_MAX", 110)
    items = [letter * 100 for letter in "abc"]
    backup.import_from(kv, lines_of(set_entry(items)))
    kv.sets("carts").discard("ada", items[2])
    assert backup.import_from(kv, lines_of(set_entry(items))).kept == 1
    assert kv.sets("carts").get("ada") == set(items[:2])


def test_a_set_is_split_alike_in_whichever_order_python_has_its_items(kv):
    orders = [cbor2.loads(cbor2.dumps(cbor2.CBORTag(258, it))) for it in ([0, 8], [8, 0])]
    assert list(orders[0]) != list(orders[1])
    values = [sets.imported(it, scope_of(kv).serializer) for it in orders]
    first, second = (sets.set_of(single_version(1, it, 0), 0).state.items for it in values)
    assert first == second


@pytest.mark.parametrize("format", FORMATS)
def test_an_export_is_imported_as_sets(source, kv, format):
    assert backup.import_from(kv, exported(source[0], format), format=format).written == 2
    carts = kv.sets("carts")
    assert dict(carts.items()) == SAVED
    assert expiries(kv) == expiries(source[0])
    carts.discard("ada", "milk")
    assert carts.get("ada") == SAVED["ada"] - {"milk"}


def test_an_export_shows_the_items(source):
    found = {entry["key"]: entry for entry in map(json.loads, exported(source[0]))}
    assert found.keys() == {"ada", "bob"}
    assert found["bob"].pop("expires")
    assert found["bob"].pop("export_position")
    assert found["bob"] == {
        "bucket": "carts",
        "key": "bob",
        "value": {"$set": ["pen"]},
        "set": True,
    }


@pytest.mark.sampled
@pytest.mark.parametrize("format", FORMATS)
def test_items_of_another_serializer_are_exported_as_stored(ring, kv, format):
    carts = ring.client(serializer=Salted()).sets("carts")
    carts.add("ada", "tea", "milk")
    file = exported(kv, format)
    assert b"$stored" in file.getvalue()
    assert b"milk" not in file.getvalue()
    carts.delete("ada")
    backup.import_from(kv, file, format=format)
    assert carts.get("ada") == {"tea", "milk"}


def test_an_import_takes_a_list_and_names_a_faulty_set(kv):
    def load(**fields):
        entry = {"bucket": "carts", "key": "ada", "value": ["tea", "tea"], "set": True} | fields
        backup.import_from(kv, io.BytesIO(json.dumps(entry).encode()))

    for fields, words in [
        ({"value": "tea"}, "must be a list"),
        ({"value": [["tea"]]}, "must be hashable"),
        ({"value": ["x" * SET_BYTES_MAX]}, "at most"),
        ({"set": 1}, "true or false"),
        ({"atomic": True}, "cannot be atomic"),
        ({"bucket": ""}, "must have a 'bucket'"),
    ]:
        with pytest.raises(UsageError, match=f"line 1: .*{words}"):
            load(**fields)
    load(value=[])
    load()
    assert kv.sets("carts").get("ada") == {"tea"}


@pytest.mark.sampled
@pytest.mark.parametrize("format", FORMATS)
def test_an_atomic_import_keeps_sets_and_stored_values(ring, kv, format):
    """It stopped at the first set, and the first byte of a stored value was lost."""
    salted = ring.client(serializer=Salted())
    salted.bucket("carts").put("owner", "Ada")
    salted.atomic("carts").put("shop", "Tea House")
    kv.sets("carts").add("ada", "tea")
    file = exported(kv, format)
    with Ring(1, partitions=4) as other:
        assert backup.import_from(other[0], file, format=format, atomic=True).written == 3
        assert other[0].sets("carts").get("ada") == {"tea"}
        found = other.client(serializer=Salted()).atomic("carts")
        assert (found.get("owner"), found.get("shop")) == ("Ada", "Tea House")
