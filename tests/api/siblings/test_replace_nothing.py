"""A put with the context ``REPLACE_NOTHING`` adds a sibling."""

import asyncio
from dataclasses import dataclass

import pytest

import dynamokv
from dynamokv import REPLACE_NOTHING, Consistency, limits
from dynamokv.records.context import NOTHING_SEEN
from dynamokv.testing import Ring
from tests.api.shared_workers import sharing


@dataclass
class Cart:
    items: list[str]


@pytest.fixture(scope="module")
def simulated():
    with Ring(4, partitions=8) as ring:
        yield ring, ring.client()


@pytest.mark.sampled
@pytest.mark.parametrize("level", Consistency, ids=lambda level: level.name)
def test_each_coordinator_adds_a_sibling_at_each_level(simulated, key, level):
    ring, client = simulated
    client.put(key, -1, consistency="ALL")
    for number, kv in enumerate([*ring, client]):
        kv.put(key, number, context=REPLACE_NOTHING, consistency=level)
    assert sorted(client.read(key, consistency="ALL").values) == [-1, 0, 1, 2, 3, 4]


def test_its_receipt_replaces_only_its_own_value(kv, key):
    kv.put(key, "old")
    receipt = kv.put(key, "draft", context=REPLACE_NOTHING)
    kv.put(key, "final", context=receipt.context)
    assert kv.read(key).values == ["final", "old"]


def test_a_typed_bucket_merges_what_was_added(kv, key):
    carts = kv.bucket("typed", type=Cart, resolver="union")
    carts.put(key, Cart(["tea"]), context=REPLACE_NOTHING)
    asyncio.run(carts.asyncio.batch_put({key: Cart(["milk"])}, contexts=REPLACE_NOTHING))
    assert carts.get(key) == Cart(["tea", "milk"])


def test_a_batch_mixes_it_with_other_contexts(kv, key):
    added, blind, read = keys = [f"{key}-{number}" for number in range(3)]
    assert kv.batch_put(dict.fromkeys(keys, "old")).ok
    contexts = {added: REPLACE_NOTHING, blind: None, read: kv.read(read).context}
    assert kv.batch_put(dict.fromkeys(keys, "new"), contexts=contexts).ok
    assert [it.values for it in kv.batch_read(keys).values()] == [["new", "old"], ["new"], ["new"]]


@pytest.mark.usefixtures("never_behind")
def test_queued_puts_are_not_coalesced(kv, key):
    async def spike():
        store = kv.asyncio
        others = [store.put(f"{key}-other", n) for n in range(2 * limits.CALLS_AT_ONCE)]
        added = [store.put(key, n, context=REPLACE_NOTHING) for n in range(1, 20)]
        await asyncio.gather(*others, store.put(key, 0), *added)

    asyncio.run(spike())
    assert sorted(kv.read(key).values) == [*range(20)]


@pytest.mark.slow
def test_workers_add_siblings(tmp_path):
    with sharing(2, data_dir=str(tmp_path)) as workers:
        for number, worker in enumerate(workers):
            worker.ask(f"kv.put('key', {number}, context=dynamokv.REPLACE_NOTHING) and None")
        assert workers[0].ask("kv.read('key').values") == [1, 0]


def test_the_sibling_cap_holds():
    with Ring(1, sibling_cap=2) as ring:
        for number in range(2):
            ring[0].put("key", number, context=REPLACE_NOTHING)
        with pytest.raises(dynamokv.TooManySiblings):
            ring[0].put("key", 2, context=REPLACE_NOTHING)


def test_a_delete_refuses_it(node, key):
    node.put(key, "kept")
    with pytest.raises(dynamokv.InvalidContext, match="REPLACE_NOTHING"):
        node.delete(key, context=REPLACE_NOTHING)
    with pytest.raises(dynamokv.InvalidContext, match="REPLACE_NOTHING"):
        node.batch_delete([key], contexts=REPLACE_NOTHING)
    result = node.batch_delete([key], contexts={key: REPLACE_NOTHING}, partial=True)
    assert type(result.errors[key]) is dynamokv.InvalidContext
    assert node.get(key) == "kept"


def test_a_delete_accepts_the_context_of_a_coalesced_put(node, key):
    assert node.delete(key, context=NOTHING_SEEN).acks == 1


def test_an_atomic_key_refuses_it(node, key):
    with pytest.raises(dynamokv.UsageError, match="compare_and_set"):
        node.atomic().put(key, 1, context=REPLACE_NOTHING)
    with pytest.raises(dynamokv.UsageError, match="compare_and_set"):
        node.atomic().batch_put({key: 1}, contexts=REPLACE_NOTHING)
    assert node.atomic().get(key) is None
