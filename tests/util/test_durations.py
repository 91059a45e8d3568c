"""Every duration of the public API may be a ``timedelta``."""

import inspect
from datetime import timedelta
from math import inf

import pytest

import dynamokv
from dynamokv.testing import Ring
from dynamokv.util.durations import saturated

MINUTE = timedelta(minutes=1)
MOMENT = timedelta(milliseconds=100)


@pytest.fixture
def ring():
    with Ring(1) as ring:
        yield ring


def test_the_alias_is_a_type_at_run_time():
    assert dynamokv.Duration | None == float | timedelta | None


def test_every_duration_is_declared_as_one():
    public = [getattr(dynamokv, name) for name in dynamokv.__all__]
    methods = [
        method
        for kind in public
        if inspect.isclass(kind)
        for name, method in inspect.getmembers(kind)
        if not name.startswith("_")
    ]
    declared = [
        parameter.annotation
        for function in filter(inspect.isfunction, public + methods)
        for parameter in inspect.signature(function).parameters.values()
        if parameter.name in ("ttl", "timeout", "max_stale") and parameter.annotation != "None"
    ]
    assert len(declared) > 100
    assert all("Duration" in it or "timedelta" in it for it in declared)


def test_values_expire(ring):
    kv = ring[0]
    plain, atomic, sets = kv.bucket("b", ttl=MINUTE), kv.atomic(timeout=MINUTE), kv.sets("s")
    kv.put("put", 1, ttl=MINUTE, timeout=MINUTE)
    kv.put("touched", 1, ttl=1)
    kv.extend("touched", MINUTE)
    plain.batch_put({"k": 1}, timeout=MINUTE)
    atomic.update("k", lambda _: 1, ttl=MINUTE, timeout=MINUTE)
    sets.add("k", 1, ttl=MINUTE, timeout=MINUTE)

    def present():
        return ["put" in kv, "touched" in kv, "k" in plain, "k" in atomic, bool(sets.get("k"))]

    ring.advance(timedelta(seconds=59))
    assert all(present())
    ring.advance(timedelta(seconds=2))
    assert not any(present())


def test_waits_end(ring):
    kv = ring[0]
    assert kv.wait("k", kv.read("k"), timeout=MOMENT) is None
    with kv.subscribe("channel") as messages:
        assert messages.get(MOMENT) is None
    with kv.lock("l", ttl=MINUTE):
        assert not kv.lock("l").acquire(timeout=MOMENT)
        assert not kv.lock("l").acquire(MOMENT)
        assert not kv.lock("l").acquire(timeout=timedelta(0))
    assert kv.bucket("b", max_stale=MOMENT).get("k", 7) == 7


def test_settings():
    with dynamokv.join(timeout=MINUTE, request_timeout=MINUTE, hedge_after=MOMENT) as kv:
        assert (kv.config.request_timeout, kv.config.hedge_after) == (60.0, 0.1)
        with dynamokv.from_url(f"dynamokv://{kv.address}", timeout=MINUTE) as client:
            assert client.get("k") is None


@pytest.mark.parametrize("ttl", [timedelta(0), -MINUTE])
def test_a_ttl_is_positive(ring, ttl):
    with pytest.raises(dynamokv.UsageError, match="ttl must be a positive"):
        ring[0].put("k", 1, ttl=ttl)


def test_an_integer_beyond_all_floats_can_be_added_to_a_time():
    """The ``blocking_timeout`` of a Django lock raised ``OverflowError``."""
    assert [0.5 + saturated(it) for it in (10**400, -(10**400), 2)] == [inf, -inf, 2.5]
