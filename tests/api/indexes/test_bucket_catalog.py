"""The stored definitions of indexes."""

import asyncio

import pytest

from dynamokv import Index, SerializationError, UpgradeRequired, UsageError
from dynamokv.api.atomic import bucket_catalog, calls
from dynamokv.api.atomic.bucket_catalog import BucketCatalog, catalog_from, catalog_in, catalog_name
from dynamokv.api.indexes.index_entries import index_named
from dynamokv.api.plumbing.calls import Scope
from tests.documents import ROOT

USERS = Scope().atomic("users", None, None)
CITY = Index("city", field="home.city", sort_by=["age", "name"])
EMAIL = Index("email", str.lower, unique=True)
THREE = BucketCatalog().with_index(CITY).with_index(EMAIL).with_index(Index("tag", each="tags"))
GOLDEN = THREE.with_ready(THREE.indexes[0]).with_dropping("tag")


def test_the_golden_bytes_are_written_and_read():
    lines = (ROOT / "tests" / "golden" / "index-catalog-v1.txt").read_text().splitlines()
    golden = {name: bytes.fromhex(data) for name, data in map(str.split, lines)}
    content = calls.encode(USERS, GOLDEN.as_value())
    assert golden == {"name": catalog_name(USERS), "content": content}
    assert catalog_in(USERS, golden["content"]) == GOLDEN


def test_the_golden_bytes_of_a_dropped_name_and_of_items_that_are_left_out():
    lines = (ROOT / "tests" / "golden" / "index-catalog-marks-v1.txt").read_text().splitlines()
    catalog = GOLDEN.with_dropped(GOLDEN.named("tag"))
    catalog = catalog._with(GOLDEN.named("email")._replace(state="ready", was_declared=True))
    assert lines == ["content " + calls.encode(USERS, catalog.as_value()).hex()]
    assert catalog_in(USERS, bytes.fromhex(lines[0].split()[1])).stored == [*catalog.indexes[:2]]


def test_a_dropped_name_gives_way_when_its_place_is_needed():
    catalog = THREE
    for number in range(30):
        catalog = catalog.with_dropping(str(number)).with_dropping("")
    assert [it.name for it in catalog.with_index(Index("new", field="a")).indexes] == [
        *("city", "email", "tag", *map(str, range(14, 30)), "new")
    ]


def test_each_step_may_be_repeated_and_spares_a_later_index_of_the_name():
    catalog = BucketCatalog().with_index(CITY)
    [first] = catalog.indexes
    assert catalog.with_dropped(first) == catalog
    for step, version, state in [
        (lambda it: it.with_ready(first).with_index(CITY), 1, "ready"),
        (lambda it: it.with_dropping("city").with_ready(first), 2, "dropping"),
        (lambda it: it.with_dropped(it.named("city")).with_dropping("city"), 2, "dropping"),
        (lambda it: it.with_index(CITY).with_ready(first), 3, None),
    ]:
        catalog = step(catalog)
        assert (catalog.version, catalog.state_of(first), step(catalog)) == (
            version,
            state,
            catalog,
        )
    assert catalog.named("city").state == "building"
    assert catalog.with_dropping("city").with_dropped(first).stored


@pytest.mark.parametrize(
    ("index", "text"),
    [
        (Index("city", field="home.city"), "sort_by"),
        (Index("email", str.lower), "unique=True"),
        (Index("n" * 129, field="a"), "128"),
        (Index("n", field="a" * 1025), "1,024"),
    ],
)
def test_an_index_that_does_not_fit_is_refused(index, text):
    with pytest.raises(UsageError, match=text):
        GOLDEN.with_index(index)


def test_the_number_of_indexes_is_bounded():
    catalog = BucketCatalog()
    for number in range(20):
        catalog = catalog.with_index(Index(str(number), field="a"))
    with pytest.raises(UsageError, match="20"):
        catalog.with_index(CITY)


def test_any_damaged_field_is_noticed():
    value = GOLDEN.as_value()
    index = value["indexes"][0]
    damaged = [7, [], value | {"more": 1}, value | {"indexes": [index, index]}]
    for wrong in -1, "", [7]:
        damaged += [value | {name: wrong} for name in value]
        damaged += [value | {"indexes": [index | {name: wrong}]} for name in [*index, "more"]]
    for it in damaged:
        with pytest.raises(SerializationError, match=r"'users'.*backup"):
            catalog_in(USERS, calls.encode(USERS, it))
    with pytest.raises(UpgradeRequired):
        catalog_from(value | {"format": 3})


def store_index(bucket, index):
    return bucket._run(bucket_catalog.change(bucket._scope, lambda it: it.with_index(index)))


@pytest.mark.asyncio
async def test_concurrent_changes_all_take_effect_and_never_expire(simulated, key):
    bucket = simulated[0].asyncio.atomic(key, ttl=1)
    await asyncio.gather(*(store_index(bucket, Index(it, field="a")) for it in "abcabc"))
    await asyncio.to_thread(simulated.advance, 2)
    catalog = await bucket._run(bucket_catalog.load(bucket.ordered("p")._scope))
    assert (catalog.version, sorted(it.name for it in catalog.indexes)) == (3, [*"abc"])


def test_a_name_gives_only_a_stored_index(store, key):
    def find(bucket, name):
        return bucket._run(index_named(bucket._scope, name))

    plain = store.atomic(key)
    declared = store.atomic(key, indexes=[CITY, EMAIL])
    with pytest.raises(UsageError, match="create_index"):
        find(declared, "city")
    store_index(plain, CITY)
    store_index(plain, EMAIL)
    for bucket in plain, declared:
        entries, stored = find(bucket, "city")
        assert (entries.index.field, stored.state, stored.created) == ("home.city", "building", 1)
    assert find(declared, "email").entries.index is EMAIL
    with pytest.raises(UsageError, match=r"Index\('email', function, unique=True\)"):
        find(plain, "email")
    with pytest.raises(UsageError, match="no index 'town', only 'city', 'email'"):
        find(plain, "town")
