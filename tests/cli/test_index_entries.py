"""What commands say, and keep to themselves, of the entries of indexes."""

import json
import threading

import pytest

import dynamokv
from dynamokv.api.inspection.questions import key_fields
from dynamokv.cli.commands import main
from dynamokv.cli.indexes import index_named
from dynamokv.records.key_kinds import item_key
from dynamokv.records.keys import INDEX_BUCKET, atomic_name

pytestmark = [pytest.mark.usefixtures("without_settings"), pytest.mark.slow]

BY_ILLNESS = dynamokv.Index("by!illness", lambda it: (it["illness"], it["drug"]))
PATIENT = {"illness": "measles", "drug": "aspirin"}


@pytest.fixture(scope="module")
def kv():
    with dynamokv.join(partitions=8, durability="os") as kv:
        ward = kv.atomic("ward", indexes=[BY_ILLNESS])
        ward.create_index(BY_ILLNESS)
        ward.batch_put(dict.fromkeys("abc", PATIENT))
        yield kv


@pytest.fixture
def run(kv, capsys):
    def run(command, *words):
        assert main([command, kv.address, *words]) == 0
        return capsys.readouterr()

    return run


def has_value(text):
    return "measles" in text or "aspirin" in text


def test_buckets_names_an_index_but_none_of_its_values(run):
    """The names of entries were printed as the largest keys and the widest partition keys."""
    text, document = run("buckets").out, run("buckets", "--json").out
    assert "(in the index 'by!illness' of --bucket=ward)" in text
    assert not has_value(text + document)
    [entries] = [it for it in json.loads(document)["buckets"] if it["kind"] == "indexes"]
    assert entries["widest_partition_keys"][0]["items"] == 3


def test_top_shows_no_value_of_a_hot_entry(kv, run):
    ward, done = kv.atomic("ward", indexes=[BY_ILLNESS]), threading.Event()

    def write():
        while not done.wait(0.02):
            ward.put("hot", PATIENT)
            ward.delete("hot")

    writer = threading.Thread(target=write)
    writer.start()
    try:
        found = run("top", "--seconds", "0.5", "--json").out
    finally:
        done.set()
        writer.join()
    assert any(it.get("index_entry") for it in json.loads(found)["writes"])
    assert not has_value(found)


def test_the_hint_of_a_miss_names_no_entry(run):
    said = run("explain", "x", "--atomic", "--bucket", INDEX_BUCKET.decode())
    assert not has_value(said.out + said.err)


@pytest.mark.parametrize("partition_key", [b"measles", b"sward!measles", b"\xff!\xff!measles!"])
def test_a_foreign_name_among_the_entries_shows_nothing_either(partition_key):
    fields = key_fields(atomic_name(INDEX_BUCKET, item_key(partition_key, b"aspirin")))
    assert not has_value(repr(fields))
    assert index_named(fields["partition_key"]) == "an index"
