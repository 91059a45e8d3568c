"""Reading a backup without a ring."""

from __future__ import annotations

import random
from dataclasses import dataclass

import pytest

from dynamokv import BackupError, SerializationError, UsageError, backup
from dynamokv.api.large.bucket import LargeBucket
from dynamokv.backup.reader import open_backup
from dynamokv.backup.targets import DirectoryTarget
from dynamokv.bulk.selection import Selection
from dynamokv.records.key_kinds import own_key


@dataclass
class User:
    email: str


@pytest.fixture
def place(kv, tmp_path):
    """A backup in which the bucket "shop" has each kind of key."""
    kv.put("top", 0, ttl=60)
    kv.bucket("shop").batch_put({"a": 1, "ab": 2, b"\xff": 3})
    kv.bucket("shop").ordered("ada").batch_put({"b": 5, "a": 4})
    kv.bucket("shopping").put("a", 6)
    kv.atomic("shop").put("a", {"email": "ada@example.org"})
    kv.atomic("shop").ordered("ada").put("a", 7)
    kv.counters("shop").incr("a", 8)
    kv.sets("carts").add("ada", "tea")
    kv.sets("carts").add("bob", "tea")
    kv.sets("carts").discard("bob", "tea")
    backup.create(kv, tmp_path, share=1)
    return tmp_path


def test_each_kind_of_key_is_read_as_the_ring_showed_it(place):
    with backup.read(place) as saved:
        assert dict(saved.items()) == {"top": 0}
        shop = saved.bucket("shop")
        assert dict(shop.items()) == {"a": 1, "ab": 2, b"\xff": 3}
        assert sorted(shop.keys("a")) == ["a", "ab"]
        assert (shop["a"], shop.get("b", 9), "b" in shop) == (1, 9, False)
        assert list(shop.ordered("ada").items()) == [("a", 4), ("b", 5)]
        assert saved.atomic("shop", type=User)["a"] == User("ada@example.org")
        assert saved.atomic("shop").ordered("ada")["a"] == 7
        assert dict(saved.counters("shop").items()) == {"a": 8}
        assert (list(saved.sets("carts")), saved.sets("carts")["ada"]) == (["ada"], {"tea"})
        with pytest.raises(KeyError):
            saved["absent"]
    with pytest.raises(BackupError, match="'yesterday'"), backup.read(place, name="yesterday"):
        pass


def test_a_listing_without_keys_is_false(place):
    """As a generator, it was always true, unlike the listing of a ring."""
    with backup.read(place) as saved:
        shop = saved.bucket("shop")
        assert not shop.keys("absent")
        assert not shop.items("absent")
        assert (keys := shop.keys("a"))
        assert sorted(keys) == ["a", "ab"]


def test_an_ordinary_key_is_not_taken_for_a_missing_set(place):
    with backup.read(place) as saved:
        with pytest.raises(SerializationError):
            saved.sets("shop").get("a")
        assert list(saved.sets("shop")) == []


def test_siblings_go_to_the_resolver(kv, tmp_path):
    context = kv.bucket("tags").read("a").context
    for value in ([1], [2]):
        kv.bucket("tags").put("a", value, context=context)
    backup.create(kv, tmp_path, share=1)
    with backup.read(tmp_path) as saved:
        assert saved.bucket("tags")["a"] == [2]
        assert sorted(saved.bucket("tags", resolver="union")["a"]) == [1, 2]


@pytest.mark.slow
def test_a_large_entry_is_read_whole(kv, tmp_path):
    value = random.Random(0).randbytes(1_200_000)
    LargeBucket(kv.atomic("files")).put("a", value)
    backup.create(kv, tmp_path, share=1)
    with backup.read(tmp_path) as saved:
        assert saved.atomic("files")["a"] == value


@pytest.mark.usefixtures("small_files")
def test_one_key_needs_one_data_frame(kv, tmp_path, monkeypatch):
    kv.batch_put({f"key-{number:03}": bytes(100) for number in range(200)})
    backup.create(kv, tmp_path, share=1)
    read, files = DirectoryTarget.read, []
    with backup.read(tmp_path) as saved:
        monkeypatch.setattr(
            DirectoryTarget, "read", lambda *given: files.append(given[1]) or read(*given)
        )
        assert saved["key-123"] == bytes(100)
    assert sum(name.endswith(".data") for name in files) == 1


@pytest.mark.parametrize(
    ("words", "keys"),
    [
        ({"bucket": "shop"}, 8),
        ({"bucket": ["shop", "shopping", ""]}, 10),
        ({"bucket": "shop", "key": "a"}, 3),
        ({"bucket": "shop", "prefix": "a"}, 4),
        ({"bucket": "shop", "prefix": b"\xff"}, 1),
        ({"bucket": "shop", "partition_key": "ada"}, 3),
        ({"bucket": "shop", "partition_key": "ada", "key": "a"}, 2),
        ({"key": "top"}, 1),
    ],
)
def test_a_word_selects_all_kinds_of_key(place, words, keys):
    selection = Selection.of(**words)
    with open_backup(place) as reader:
        reader.check(selection)
        names = [name for name, _ in reader.rows(selection)]
    assert len(names) == keys
    assert "key" not in words or {*map(own_key, names)} == {words["key"].encode()}


@pytest.mark.parametrize(
    ("words", "named"),
    [
        ({"bucket": ["shop", "shp"]}, "'shp'"),
        ({"bucket": "shop", "key": ["a", "b"]}, "key 'b'"),
        ({"bucket": "shop", "partition_key": "bob"}, "'bob'"),
        ({"key": "a"}, "name the bucket"),
        ({"bucket": []}, "empty"),
        ({"bucket": "shop", "prefix": ""}, "empty"),
        ({"bucket": 7}, "int"),
        ({"key": "a", "prefix": "a"}, "both"),
    ],
)
def test_a_word_that_selects_nothing_is_refused(place, words, named):
    with open_backup(place) as reader, pytest.raises(UsageError, match=named):
        reader.check(Selection.of(**words))
