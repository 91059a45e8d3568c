"""Concurrent puts of one process share requests, and each has the outcome that it has alone."""

import asyncio
import random

import pytest

from dynamokv import REPLACE_NOTHING, InvalidContext, Receipt, TooManySiblings, limits

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("never_behind")]


def gathered(*calls):
    """The result or the error of each."""

    async def gather():
        return await asyncio.gather(*calls, return_exceptions=True)

    return asyncio.run(gather())


def values_of(kv, key):
    return kv.read(key, consistency="ALL").values


@pytest.mark.parametrize("seed", range(5))
def test_drawn_writes_keep_their_order(kv, key, seed):
    draw, calls = random.Random(seed), []
    expected = {f"{key}-{number}": ["first"] for number in range(8)}
    read = {name: kv.put(name, "first", consistency="ALL").context for name in expected}
    for number in range(80):
        name = draw.choice([*expected])
        context = draw.choice([None, read[name], read[name], REPLACE_NOTHING])
        if context is not REPLACE_NOTHING:
            expected[name] = [it for it in expected[name] if context and it != "first"]
        if context is not REPLACE_NOTHING and draw.random() < 0.1:
            calls.append(kv.asyncio.delete(name, context=context))
        else:
            ttl = 600 if draw.random() < 0.1 else None
            calls.append(kv.asyncio.put(name, number, context=context, ttl=ttl))
            expected[name].insert(0, number)
    assert {*map(type, gathered(*calls))} == {Receipt}
    assert {name: values_of(kv, name) for name in expected} == expected


def test_puts_beside_a_large_sibling_are_not_overtaken(kv, key):
    kv.put(key, random.Random(0).randbytes(1_000_000), consistency="ALL")
    added = [kv.asyncio.put(key, number, context=REPLACE_NOTHING) for number in range(40)]
    assert {*map(type, gathered(*added, kv.asyncio.put(key, "last")))} == {Receipt}
    assert values_of(kv, key) == ["last"]


def test_the_receipt_of_a_replaced_put_covers_no_later_value(kv, key):
    *replaced, last = gathered(*(kv.asyncio.put(key, number) for number in range(8)))
    for receipt in replaced:
        kv.delete(key, context=receipt.context)
    assert values_of(kv, key) == [7]
    kv.delete(key, context=last.context)
    assert values_of(kv, key) == []


def test_the_receipt_of_a_sibling_covers_no_other(kv, key):
    context, left = kv.put(key, "first", consistency="ALL").context, [*range(8)]
    receipts = gathered(*(kv.asyncio.put(key, number, context=context) for number in left))
    for number in (4, 7, 0, 1):
        kv.delete(key, context=receipts[number].context)
        left.remove(number)
        assert values_of(kv, key) == left[::-1]


def test_an_invalid_context_fails_only_its_call(kv, key):
    valid, invalid = (kv.put(name, "first").context for name in (key, f"{key}-other"))
    contexts = enumerate([valid, invalid] * 3)
    outcomes = gathered(*(kv.asyncio.put(key, number, context=it) for number, it in contexts))
    assert [*map(type, outcomes)] == [Receipt, InvalidContext] * 3
    assert values_of(kv, key) == [4, 2, 0]


def test_the_sibling_cap_fails_only_the_calls_beyond_it(kv, key):
    cap = limits.SIBLINGS_MAX
    names = enumerate([key] * (cap + 3) + [f"{key}-{number}" for number in range(8)])
    outcomes = gathered(*(kv.asyncio.put(it, n, context=REPLACE_NOTHING) for n, it in names))
    assert [*map(type, outcomes)] == [Receipt] * cap + [TooManySiblings] * 3 + [Receipt] * 8
    assert values_of(kv, key) == [*range(cap)][::-1]


def test_a_cancelled_put_does_not_take_the_earlier_ones_with_it(kv, key):
    async def cancel_the_last():
        *others, last = [asyncio.create_task(kv.asyncio.put(key, number)) for number in range(8)]
        await asyncio.sleep(0)
        last.cancel()
        await asyncio.gather(*others)

    asyncio.run(cancel_the_last())
    assert values_of(kv, key) in ([6], [7])
