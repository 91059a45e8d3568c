"""Ordered items and counters in backups, restores, exports and imports."""

import io
import json
from pathlib import Path
from random import Random

import pytest

import dynamokv
from dynamokv import backup
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.plumbing.calls import Scope
from dynamokv.bulk import counters, ring_writes
from dynamokv.import_export.entries import row_of
from dynamokv.records.key_kinds import item_key
from dynamokv.testing import Ring
from tests.import_export.test_exchange import without_positions

GOLDEN = (Path(__file__).parents[1] / "golden" / "export-v3.jsonl").read_bytes()
ITEM = {"partition_key": "p", "sort_key": "s", "value": 1}
COUNTER = {"bucket": "b", "key": "k", "value": 1, "counter": True}

slow = pytest.mark.slow


def exported(kv, **options):
    backup.export_to(kv, file := io.BytesIO(), share=1, **options)
    return without_positions(file.getvalue())


def load(kv, *entries, **options):
    return backup.import_from(
        kv, io.BytesIO(json.dumps(entries).encode()), format="json", **options
    )


@slow
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.usefixtures("small_files")
def test_each_incremental_backup_restores_its_state_into_another_ring(ring, kv, tmp_path, seed):
    random, items, counts, saved = Random(seed), {it: {} for it in "abc"}, {}, []
    for steps in (120, 3, 0, 40):
        for _ in range(steps):
            member, room = ring[random.randrange(3)], random.choice("abc")
            key, amount = str(random.randrange(12)), random.randint(-9, 9)
            if random.random() < 0.8:
                member.bucket("b").ordered(room)[key] = items[room][key] = amount
                member.counters("b").incr(key, amount)
                counts[key] = counts.get(key, 0) + amount
            else:
                member.bucket("b").ordered(room).delete(key)
                member.counters("b").delete(key)
                items[room].pop(key, None)
                counts.pop(key, None)
        ring.advance(1)
        made = backup.create(kv, tmp_path, share=1)
        assert made.keys == len(counts) + sum(map(len, items.values()))
        assert made.read <= 2 * steps
        pages = {room: sorted(it.items()) for room, it in items.items()}
        saved.append((made, (pages, dict(counts))))
    for made, state in saved:
        with Ring(2, partitions=8, seed=99) as other:
            new = other.client()
            assert Internals(new).topology().seed != Internals(kv).topology().seed
            for overwrite, written in ((False, made.keys), (False, 0), (True, made.keys)):
                done = backup.restore(
                    new, tmp_path, name=made.name, overwrite=overwrite, keep_existing=not overwrite
                )
                assert done[1:] == (written, made.keys - written, 0)
                pages = {room: list(new.bucket("b").ordered(room).items()) for room in items}
                assert (pages, dict(new.counters("b").items())) == state


@slow
def test_another_count_in_the_ring_is_never_added_or_silent(
    ring, kv, tmp_path, caplog, monkeypatch
):
    monkeypatch.setattr(counters, "NAMED_MAX", 1)
    for member in ring:
        for key in "abc":
            member.counters("views").incr(key)
    backup.create(kv, tmp_path, share=1)
    views = kv.counters("views")
    for key in "ab":
        views.incr(key, 2)
    backup.restore(kv, tmp_path, keep_existing=True)
    assert dict(views.items()) == {"a": 5, "b": 5, "c": 3}
    named, others = [it for it in caplog.messages if "kept" in it]
    assert "'views' is 5 in the ring, and was saved as 3" in named
    assert others.startswith("1 more")
    assert backup.restore(kv, tmp_path, overwrite=True).changed == 2
    assert dict(views.items()) == {"a": 3, "b": 3, "c": 3}
    for member in ring:
        member.counters("views").incr("a")
    assert views.get("a") == 6


@slow
def test_a_write_whose_answer_is_lost_counts_once(kv, monkeypatch):
    real, errors = Internals.set_counter, [dynamokv.Indeterminate(2, 1, (), "no answer")]

    def unanswered(*arguments):
        yield from real(*arguments)
        if errors:
            raise errors.pop()

    monkeypatch.setattr(Internals, "set_counter", unanswered)
    assert load(kv, COUNTER, COUNTER | {"key": "l"})[1:] == (2, 0, 0)
    assert (dict(kv.counters("b").items()), errors) == ({"k": 1, "l": 1}, [])


@slow
def test_a_restored_counter_keeps_its_expiry(ring, kv, tmp_path):
    kv.counters("b", ttl=20).incr("k", 4)
    backup.create(kv, tmp_path, share=1)
    kv.counters("b").delete("k")
    assert (backup.restore(kv, tmp_path).written, kv.counters("b").get("k")) == (1, 4)
    ring.advance(21)
    assert (backup.restore(kv, tmp_path)[1:], list(kv.counters("b"))) == ((0, 0, 1), [])


@slow
def test_the_last_entry_of_a_counter_counts(kv, monkeypatch, caplog):
    monkeypatch.setattr(ring_writes, "WRITE_AT_ONCE", 1)
    gone = COUNTER | {"key": "gone"}
    load(kv, COUNTER, gone, COUNTER | {"value": 5}, gone | {"expires": "1999-01-01T00:00:00Z"})
    assert (dict(kv.counters("b").items()), "counter" in caplog.text) == ({"k": 5}, False)


@slow
@pytest.mark.parametrize("format", backup.FORMATS)
def test_the_golden_export_survives_each_format(kv, format):
    assert backup.import_from(kv, io.BytesIO(GOLDEN)).written == 6
    assert list(kv.bucket("chat").ordered("lobby").items()) == [("0001", "hello"), ("0002", "b")]
    assert kv.counters("chat").get("lobby") == -7
    assert len(exported(kv, bucket="chat").splitlines()) == 5
    with Ring(1, partitions=4, seed=99) as other:
        backup.import_from(other[0], io.BytesIO(exported(kv, format=format)), format=format)
        assert sorted(exported(other[0]).splitlines()) == sorted(GOLDEN.splitlines())


@slow
def test_the_default_bucket_applies_to_both_but_not_atomic(kv):
    plain = {"key": "plain", "value": 1}
    load(kv, ITEM, COUNTER | {"bucket": None}, plain, bucket="x", atomic=True)
    assert (kv.bucket("x").ordered("p")["s"], kv.counters("x").get("k")) == (1, 1)


@slow
def test_a_large_first_item_is_no_map_of_keys(kv):
    text = json.dumps(ITEM | {"value": "x" * 900_000})
    assert backup.import_from(kv, io.BytesIO(text.encode()), format="json").written == 1


@slow
def test_csv_has_the_new_fields_only_where_they_cannot_be_data(kv):
    for text in (
        b"Partition_Key;sort_key;counter\np;007;x\n",
        b"key,value,counter\nhome,-12,TRUE\nplain,12,\n",
        b"key,partition_key,sort_key,counter\nrow,,s,true\n",
    ):
        backup.import_from(kv, io.BytesIO(text), format="csv", bucket="b", ordinary=True)
    assert dict(kv.bucket("b").ordered("p").items()) == {"007": {"counter": "x"}}
    assert dict(kv.counters("b").items()) == {"home": -12}
    row = {"partition_key": "", "sort_key": "s", "counter": "true"}
    assert dict(kv.bucket("b").items()) == {"plain": "12", "row": row}
    file = io.BytesIO(b"key,value,counter\nk,1.5,true\n")
    with pytest.raises(dynamokv.UsageError, match=r"line 2.*'1\.5'"):
        backup.import_from(kv, file, format="csv", bucket="b")


@pytest.mark.parametrize(
    ("entry", "named"),
    [
        ({"partition_key": "p", "key": "k", "value": 1}, "'sort_key'"),
        ({"sort_key": "s", "value": 1}, "'partition_key'"),
        (ITEM | {"key": "k"}, "'key'"),
        (ITEM | {"sort_key": 9}, "number"),
        (ITEM | {"partition_key": ""}, "empty"),
        (ITEM | {"sort_key": "s" * 1016}, "1,015"),
        *((ITEM | {"bucket": "b", it: True}, repr(it)) for it in ("set", "counter")),
        *((COUNTER | {it: True}, repr(it)) for it in ("atomic", "set", "evict", "deleted")),
        (COUNTER | {"sibling": [1, 2]}, "'sibling'"),
        (COUNTER | {"bucket": ""}, "'bucket'"),
        *((COUNTER | {"value": it}, "integer") for it in ("1", 1.0, True, None)),
        (COUNTER | {"value": 1 << 127}, "127 bits"),
        ({"key": item_key(b"p", b"s"), "value": 1}, "ordered"),
    ],
)
def test_a_faulty_entry_is_refused(entry, named):
    with pytest.raises(ValueError, match=named):
        row_of(Scope(), entry, {})
