"""A decorator below ``cached`` may change the arguments, and no call gets another's result."""

import asyncio
import functools
import inspect
import itertools

import pytest

from dynamokv import UsageError
from dynamokv.api.cached.keys import Keys

CHANGES = {
    "passes": lambda f, args, kwargs: f(*args, **kwargs),
    "injects": lambda f, args, kwargs: f("db", *args, **kwargs),
    "appends": lambda f, args, kwargs: f(*args, "db", **kwargs),
    "drops": lambda f, args, kwargs: f(*args[1:], **kwargs),
    "reverses": lambda f, args, kwargs: f(*args[::-1], **kwargs),
    "adds a keyword": lambda f, args, kwargs: f(*args, **{"y": 9} | kwargs),
    "drops keywords": lambda f, args, kwargs: f(*args),
}

CALLS = [
    (args, dict(zip(names, values, strict=True)))
    for count in range(4)
    for args in itertools.product((1, 5), repeat=count)
    for names in ("", "a", "x", "y", "xy", "ay")
    for values in itertools.product((1, 5), repeat=len(names))
]


def optional(a, x=5, y=5):
    return [a, x, y]


def required(a, x, y):
    return [a, x, y]


def mixed(a=1, /, x=5, *rest, y=5, **more):
    return [a, x, rest, y, more]


def changing(change, function):
    return functools.wraps(function)(lambda *a, **k: CHANGES[change](function, a, k))


def keys_of(function, key=None):
    return Keys(function, b"", key, "f")


def counted(store, name, change, function):
    """Returns the number of its run."""
    runs = itertools.count(1)
    counter = functools.wraps(function)(lambda *a, **k: function(*a, **k) and next(runs))
    return store.cached(name=name)(changing(change, counter))


@pytest.mark.parametrize("function", [optional, required, mixed])
def test_each_spelling_has_a_key_of_its_own(function):
    keys = keys_of(changing("passes", function))
    assert len({keys.of(*call) for call in CALLS}) == len(CALLS)


@pytest.mark.parametrize("function", [optional, required, mixed])
def test_all_spellings_are_related_and_one_has_the_key_of_the_bare_function(function):
    bare, wrapped, spelled = keys_of(function), keys_of(changing("passes", function)), {}
    for call in CALLS:
        try:
            spelled.setdefault(bare.of(*call), []).append(call)
        except TypeError:
            continue
    for key, calls in spelled.items():
        for call in calls:
            stem, longer = wrapped.related(*call)
            assert stem == key
            assert {wrapped.of(*it) for it in calls} <= {stem, *longer}
    assert wrapped.of((2, 3, 4), {}) == bare.of((2, 3, 4), {})


@pytest.mark.parametrize("change", CHANGES)
def test_calls_return_what_the_decorated_function_returns(node, key, change):
    f = node.cached(name=key)(changing(change, optional))
    calls = [((1,), {}), ((1, 5), {}), ((1,), {"y": 5}), ((1, 5), {"y": 5}), ((), {"x": 1})]
    for args, kwargs in calls * 2:
        try:
            expected = f.uncached(*args, **kwargs)
        except TypeError:
            with pytest.raises(TypeError):
                f(*args, **kwargs)
        else:
            assert f(*args, **kwargs) == expected


def test_spellings_agree_where_no_decorator_can_tell_them_apart():
    same = functools.wraps(optional)(lambda a, x=5, y=5: optional(a, x, y))
    for function in (same, functools.cache(optional)):
        assert keys_of(function).of((1, 5), {"y": 5}) == keys_of(optional).of((1,), {})
        assert keys_of(function).related((1,), {})[1] == []


def test_a_claimed_signature_proves_nothing():
    claiming = changing("injects", optional)
    claiming.__signature__ = inspect.signature(optional)
    assert keys_of(claiming).of((1,), {}) != keys_of(claiming).of((1, 5), {})


def many(a, x=5, y=5, *, b=0, c=0, d=0, e=0):
    return True


@pytest.mark.parametrize("function", [optional, many])
def test_invalidate_discards_all_spellings_and_nothing_else(node, key, function):
    f = counted(node, key, "passes", function)

    def results():
        return [f(1), f(1, 5), f(a=1, y=5), f(2, 5)]

    assert results() == results() == [1, 2, 3, 4]
    f.invalidate(1, x=5)
    assert results() == [5, 6, 7, 4]
    f.invalidate_all()
    assert results() == [8, 9, 10, 11]


def test_a_required_argument_may_be_injected(node, key):
    f = counted(node, key, "injects", required)

    def results():
        return [f(1, 2), f(x=1, y=2), f(1, 3)]

    assert results() == results() == [1, 2, 3]
    f.invalidate(1, y=2)
    assert results() == [4, 5, 3]
    with pytest.raises(UsageError, match=r"argument #2 .* key=lambda \*args"):
        f(1, object())


def test_a_coroutine_function_with_an_injected_argument(node, key):
    runs = itertools.count(1)

    @node.cached(name=key)
    @functools.wraps(optional)
    async def f(*args):
        return [optional("db", *args), next(runs)]

    async def scenario():
        before = [await f(1, 5), await f(1, 5)]
        await f.invalidate(1, 5)
        return [*before, await f(1, 5)]

    assert asyncio.run(scenario()) == [[["db", 1, 5], run] for run in (1, 1, 2)]


def test_key_gets_the_arguments_of_the_call():
    injecting = changing("injects", required)
    keys = keys_of(injecting, lambda x, y: x)
    assert keys.of((1, 2), {}) == keys.of((1,), {"y": 3}) != keys.of((2, 2), {})
    with pytest.raises(TypeError, match="key= gets the arguments of the call"):
        keys_of(injecting, lambda a, x, y: x).of((1, 2), {})
    keys = keys_of(changing("injects", optional), lambda *args: args)
    assert keys.of((1,), {}) != keys.of((1, 5), {})
