"""Golden bytes of the parts, labels and leases of large entries."""

import pytest

from dynamokv.api.atomic.calls import ask
from dynamokv.api.large import calls, heads
from dynamokv.api.large.bucket import LargeBucket
from dynamokv.records.part_names import sized_token
from dynamokv.testing import Ring
from dynamokv.wire.messages.atomic import Action
from tests.documents import ROOT
from tests.support.handles import scope_of

LINES = (ROOT / "tests/golden/large-parts-v1.txt").read_text("ascii").splitlines()[1:]
BEFORE_HEAD, AFTER_HEAD = (
    {key: bytes.fromhex(content) for when, key, content in map(str.split, LINES) if when == wanted}
    for wanted in ("before", "after")
)
LEASE_EXPIRED = {key: it for key, it in BEFORE_HEAD.items() if not key.startswith("lease:")}
ENCODED, UNIQUE = b"\x64page", bytes(range(8))


@pytest.fixture
def buckets():
    with Ring(1) as ring:
        yield LargeBucket(ring[0].atomic("cache")), ring[0].atomic(heads.PARTS_BUCKET)


def contents(bucket):
    scope = scope_of(bucket)
    return {key: bucket._run(ask(scope, key, None, Action.READ)).content for key in bucket}


def write(bucket, key, content):
    return ask(scope_of(bucket), key, None, Action.WRITE, content)


def test_a_write_stores_the_golden_bytes(buckets, monkeypatch):
    def commit(head):
        assert contents(parts) == BEFORE_HEAD
        assert parts.read(next(parts.keys("lease:"))).ttl == pytest.approx(600, abs=1)
        return write(cache, "key", head)

    cache, parts = buckets
    monkeypatch.setattr(calls, "sized_token", lambda size, _: sized_token(size, UNIQUE))
    cache._run(cache._large.write("key", ENCODED, None, commit, heads.NONE))
    assert (contents(parts), cache.get("key")) == (AFTER_HEAD, "page")


@pytest.mark.parametrize(
    ("stored", "has_head", "stays"),
    [
        pytest.param(BEFORE_HEAD, False, True, id="still writing"),
        pytest.param(LEASE_EXPIRED, False, False, id="killed before the head"),
        pytest.param(LEASE_EXPIRED, True, True, id="killed after the head"),
        pytest.param(AFTER_HEAD, True, True, id="complete"),
        pytest.param(AFTER_HEAD, False, False, id="deleted"),
    ],
)
def test_a_sweep_of_the_golden_bytes_deletes_only_garbage(buckets, stored, has_head, stays):
    cache, parts = buckets
    for key, content in stored.items():
        parts._run(write(parts, key, content))
    if has_head:
        head, _ = heads.split(ENCODED, sized_token(len(ENCODED), UNIQUE), is_lasting=True)
        cache._run(write(cache, "key", head.content(heads.NONE)))
    cache._run(cache._large.sweep("key"))
    assert contents(parts) == (stored if stays else {})
    assert cache.get("key") == ("page" if has_head else None)
