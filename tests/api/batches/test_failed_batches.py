"""A batch with a failed key raises, unless the caller asks for a partial result."""

import asyncio
import copy
import pickle

import pytest

import dynamokv
from dynamokv import BatchError, BatchResult, InvalidKey, Unavailable
from dynamokv.api.large.bucket import LargeBucket
from dynamokv.api.receipts import complete
from dynamokv.testing import Ring

WRITES = ("batch_put", "batch_delete")
KINDS = {
    "bucket": (lambda kv: kv.bucket("b"), ("batch_get", "batch_read", *WRITES)),
    "ordered": (lambda kv: kv.bucket("b").ordered("p"), ("batch_get", "batch_read", *WRITES)),
    "copied": (lambda kv: kv.bucket("b", max_stale=1), ("batch_get", *WRITES)),
    "atomic": (lambda kv: kv.atomic("b"), ("batch_get", *WRITES)),
    "large": (lambda kv: LargeBucket(kv.atomic("b")), ("batch_get", *WRITES)),
    "counters": (lambda kv: kv.counters("b"), ("batch_get",)),
}
CALLS = [(kind, method) for kind, (_, methods) in KINDS.items() for method in methods]


@pytest.fixture(scope="module")
def kv():
    with Ring(1) as ring:
        yield ring[0]


def error_of(*failures):
    result = BatchResult()
    result["good"] = 1
    result.errors = {f"bad {at}": it for at, it in enumerate(failures)}
    with pytest.raises(BatchError) as raised:
        complete(result, partial=False)
    return raised.value


@pytest.mark.parametrize(("kind", "method"), CALLS)
def test_a_failed_key_raises_with_the_result(kv, kind, method):
    call = getattr(KINDS[kind][0](kv), method)
    items = {"good": 1, "": 2}
    assert call({"good": 1}).ok
    with pytest.raises(InvalidKey, match="partial=True") as raised:
        call(items)
    for result in (raised.value.result, call(items, partial=True)):
        assert ([*result], [*result.errors], result.ok) == (["good"], [""], False)
        with pytest.raises(InvalidKey):
            result.raise_for_errors()


@pytest.mark.parametrize(("kind", "method"), [it for it in CALLS if it[0] != "large"])
def test_so_it_does_with_asyncio(kv, kind, method):
    call = getattr(KINDS[kind][0](kv.asynchronous), method)
    with pytest.raises(BatchError):
        asyncio.run(call({"good": 1, "": 2}))
    assert [*asyncio.run(call({"good": 1, "": 2}, partial=True))] == ["good"]


def test_an_outage_is_caught_as_unavailable():
    """The batch returned normally, and had stored nothing."""
    with Ring(3, partitions=8) as ring:
        ring.crash(1), ring.crash(2), ring.advance(15)
        with pytest.raises(Unavailable) as raised:
            ring[0].batch_put({f"order {it}": it for it in range(100)})
    assert (len(raised.value.result.errors), raised.value.needed) == (100, 2)


@pytest.mark.parametrize(
    ("other", "shared"),
    [
        (dynamokv.Indeterminate(2, 1), dynamokv.QuorumError),
        (dynamokv.Overloaded("busy"), dynamokv.DynamoKVError),
        (TypeError("of a resolver"), dynamokv.DynamoKVError),
    ],
)
def test_different_errors_do_not_pass_for_the_first(other, shared):
    """``Unavailable`` would say that none of the failed keys was written."""
    error = error_of(Unavailable(2, 0), other)
    assert isinstance(error, shared)
    assert not isinstance(error, (Unavailable, type(other)))


def test_no_room_is_set_if_no_retry_can_help():
    full = dynamokv.Overloaded("full")
    full.no_room = True
    assert error_of(full, full).no_room
    assert not error_of(full, dynamokv.Overloaded("busy")).no_room


@pytest.mark.parametrize("clone", [copy.copy, lambda it: pickle.loads(pickle.dumps(it))])  # noqa: S301
@pytest.mark.parametrize(
    "failure",
    [
        dynamokv.Indeterminate(2, 1),
        dynamokv.RateLimited(0.5),
        dynamokv.UniqueViolation("email", "ada"),
        TypeError("of a resolver"),
    ],
)
def test_the_error_survives_pickling(clone, failure):
    copied = clone(error := error_of(failure))
    assert (type(copied), repr(copied), copied.result) == (type(error), repr(error), {"good": 1})
    assert type(copied.result.errors["bad 0"]) is type(failure)
    assert vars(failure).items() <= vars(copied).items()


def test_the_text_is_bounded(kv):
    with pytest.raises(BatchError) as raised:
        kv.batch_get([10**5000, *(f"{n:2000}" for n in range(99))])
    for shown in (str(raised.value), repr(raised.value.result)):
        assert "100" in shown
        assert len(shown) < 1100
    assert repr(kv.batch_get(["missing"])) == "{'missing': None}"
