"""An error in a page names its key, which the caller of a listing cannot know."""

import inspect

import pytest

from dynamokv import REPLACE_NOTHING, Index, InvalidValue
from dynamokv.testing import Ring
from tests.support.indexed import indexed


@pytest.fixture(scope="module")
def kv():
    with Ring(1, partitions=8) as ring:
        yield ring[0]


@pytest.mark.parametrize("kind", ["bucket", "atomic"])
def test_a_listing_names_the_value_that_does_not_fit(kv, kind):
    stored, typed = getattr(kv, kind)("b"), getattr(kv, kind)("b", type=int)
    for bucket in (stored, stored.ordered("ada")):
        bucket.batch_put({"new": 1, "old": "tea"}).raise_for_errors()
    with pytest.raises(InvalidValue) as plain:
        list(typed.items())
    with pytest.raises(InvalidValue) as item:
        list(typed.ordered("ada").items())
    assert "'old' in the bucket 'b':" in str(plain.value)
    assert "'old' in the bucket 'b' under the partition key 'ada':" in str(item.value)
    assert [*typed.ordered("ada").items(limit=1)] == [("new", 1)]


def test_a_query_names_the_item_and_not_its_entry(kv):
    indexes = [Index("all", lambda _: "all")]
    indexed(kv, "indexed", indexes).ordered("ada")["old"] = "tea"
    kv.atomic("indexed", indexes=indexes)["new"] = 7
    with pytest.raises(InvalidValue) as raised:
        list(kv.atomic("indexed", type=int, indexes=indexes).query("all", "all"))
    assert "'old' in the bucket 'indexed' under the partition key 'ada'" in str(raised.value)
    found = kv.atomic("indexed", type=int, indexes=indexes).query("all", "all", limit=1)
    assert inspect.getgeneratorstate(found) == inspect.GEN_CREATED
    assert [it.value for it in found] == [7]


def test_a_key_with_siblings_is_named_once(kv):
    for value in ("tea", "jam"):
        kv.bucket("siblings").put("old", value, context=REPLACE_NOTHING)
    with pytest.raises(InvalidValue) as ours:
        list(kv.bucket("siblings", type=int, resolver=max).items())
    with pytest.raises(ZeroDivisionError) as theirs:
        list(kv.bucket("siblings", resolver=lambda _: 1 / 0).items())
    assert str(ours.value).count("'old'") == "".join(theirs.value.__notes__).count("'old'") == 1
