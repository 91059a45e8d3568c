"""An import does not write ordinary keys where the application reads another kind."""

from __future__ import annotations

import io
import json
from contextlib import suppress

import pytest

import dynamokv
from dynamokv import Index, UsageError, backup
from dynamokv.cli import main
from dynamokv.import_export import kind_check

CSV = "key,value\nada,1\n"
USES = {
    "atomic key": (lambda kv: kv.atomic("b").put("k", 1), "--atomic"),
    "atomic item": (lambda kv: kv.atomic("b").ordered("p").put("k", 1), "--atomic"),
    "index": (lambda kv: kv.atomic("b").create_index(Index("i", field="i")), "--atomic"),
    "feed": (lambda kv: kv.atomic("b").create_feed("f"), "--atomic"),
    "counter": (lambda kv: kv.counters("b").incr("k"), "'counter'"),
    "set": (lambda kv: kv.sets("b").add("k", 1), "'set'"),
    "item": (lambda kv: kv.bucket("b").ordered("p").put("k", 1), "--sort-column"),
}


def load(kv, text, **options):
    return backup.import_from(kv, io.BytesIO(text.encode()), **options).written


def lines(*entries):
    return "".join(json.dumps({"bucket": "b", "value": 1} | it) + "\n" for it in entries)


@pytest.mark.parametrize("use", USES)
def test_a_bucket_of_another_kind_takes_ordinary_keys_only_with_the_option(kv, use):
    """The import succeeded, and no read, index or feed of the application saw its keys."""
    prepare, cure = USES[use]
    prepare(kv)
    with pytest.raises(UsageError, match=f"'b'.*{cure}.*--ordinary"):
        load(kv, CSV, format="csv", bucket="b")
    assert "ada" not in kv.bucket("b")
    assert load(kv, CSV, format="csv", bucket="b", ordinary=True) == 1
    assert kv.bucket("b")["ada"] == "1"


@pytest.mark.parametrize(
    ("text", "options"),
    [
        (lines({"key": "ada"}), {}),
        (lines({"key": "ada"}) + "damaged", {}),
        (lines({"partition_key": "p", "sort_key": "s"}), {}),
        ('{"ada": 1}', {"format": "map"}),
        ("key,value,atomic\nada,1,\n", {"format": "csv"}),
        ("id,n\nada,1\n", {"format": "csv", "key_column": "id", "sort_column": "n"}),
    ],
)
def test_each_source_is_refused_and_so_is_its_preview(kv, text, options):
    kv.atomic("b")["k"] = 1
    with pytest.raises(UsageError, match="--ordinary"):
        load(kv, text, bucket="b", **options)
    with pytest.raises(UsageError, match="--ordinary"):
        next(backup.preview(io.BytesIO(text.encode()), store=kv, bucket="b", **options))
    assert [*kv.bucket("b").keys(), *kv.bucket("b").partition_keys()] == []


def test_redis_is_refused_before_it_is_read(kv, tmp_path):
    kv.atomic("b")["k"] = 1
    for run in (backup.import_from, backup.import_redis):
        with pytest.raises(UsageError, match=r"--atomic.*--ordinary"):
            run(kv, f"unix://{tmp_path}/absent", bucket="b")


def test_the_buckets_before_the_refused_one_are_imported(kv, monkeypatch):
    monkeypatch.setattr(kind_check, "HELD_ROWS_MAX", 2)
    kv.atomic("b")["k"] = 1
    later = [{"key": "x"}, {"key": "y"}, {"key": "z", "atomic": True}]
    with pytest.raises(UsageError, match="--ordinary"):
        load(kv, lines({"bucket": "a", "key": "first"}, *later))
    assert ([*kv.bucket("a")], [*kv.bucket("b")]) == (["first"], [])


def test_a_kind_that_is_named_is_taken(kv):
    kv.atomic("b")["k"] = kv.bucket("c")["ada"] = 1
    named = [{"key": "x", "atomic": False}, {"key": "y", "counter": True}]
    assert load(kv, lines(*named, {"key": "z", "set": True, "value": [1]})) == 3
    assert load(kv, CSV, format="csv", bucket="c", atomic=True) == 1


def test_deleted_keys_of_other_kinds_are_not_in_the_way(kv):
    for use in ("atomic key", "index", "counter", "set"):
        USES[use][0](kv)
    kv.atomic("b").drop_index("i")
    for handle in (kv.atomic("b"), kv.counters("b"), kv.sets("b")):
        handle.delete("k")
    assert load(kv, CSV, format="csv", bucket="b") == 1


def test_an_interrupted_import_is_repeated_beside_new_atomic_keys(kv):
    with suppress(UsageError):
        load(kv, lines({"key": "x"}) + "damaged")
    kv.atomic("b")["k"] = 1
    assert load(kv, lines({"key": "x"}, {"key": "y"})) == 1


def test_an_export_comes_back_into_a_bucket_that_has_become_atomic(kv):
    kv.bucket("b").batch_put(dict.fromkeys("abcdefghijkl", 1))
    backup.export_to(kv, file := io.BytesIO(), share=1)
    kv.bucket("b").clear()
    USES["index"][0](kv)
    assert load(kv, file.getvalue().decode()) == 12


@pytest.mark.parametrize(
    ("use", "entry"),
    [
        ("atomic key", {"key": "k", "atomic": True}),
        ("counter", {"key": "k", "counter": True}),
        ("index", {"value": [{"name": "i", "field": "i"}], "indexes": True}),
    ],
)
def test_an_export_without_positions_comes_back_beside_its_other_kinds(kv, use, entry):
    USES[use][0](kv)
    assert load(kv, lines({"key": "x"}, {"key": "y"}, entry)) == 2


def test_the_option_is_refused_where_it_cannot_apply(kv):
    with pytest.raises(UsageError, match="--ordinary"):
        load(kv, lines({"key": "x"}), ordinary=True, atomic=True)
    with pytest.raises(UsageError, match="--ordinary"):
        load(kv, lines({"key": "x", "atomic": True}), ordinary=True)


def test_the_command_and_its_dry_run_name_both_options(tmp_path, capsys):
    (path := tmp_path / "users.csv").write_text(CSV)
    with dynamokv.join(partitions=16, durability="os") as kv:
        kv.atomic("b")["k"] = 1
        for words in (["--dry-run"], []):
            command = ["import", kv.address, str(path), "--bucket=b", *words]
            assert main(command) == 2
            said = capsys.readouterr().err
            for option in ("--atomic", "--ordinary"):
                assert option in said
                assert main([*command, option]) == 0
        assert (kv.atomic("b")["ada"], kv.bucket("b")["ada"]) == ("1", "1")
