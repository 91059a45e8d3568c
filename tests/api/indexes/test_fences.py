"""A fence keeps out the writers that do not know a bucket's stored indexes, and nobody else."""

import pytest

import dynamokv
from dynamokv import limits
from dynamokv.api.atomic import calls
from dynamokv.api.atomic.fences import lift_fence, raise_fence
from dynamokv.api.transactions.commit import run_step
from dynamokv.api.transactions.workspace import KeyCopy
from dynamokv.testing import Ring
from dynamokv.wire.messages import Cause
from tests.support.handles import runtime_of, scope_of

pytestmark = pytest.mark.slow


def change(step, kv, version, bucket="users"):
    users = kv.atomic(bucket)
    users._run(step(scope_of(users), version))


def write_knowing(kv, version, value):
    """Writes ``ada`` of the buckets ``log`` and ``users``, of which the first is the primary."""
    log, users = kv.atomic("log"), kv.atomic("users")

    def step(space):
        space.catalog_versions[b"users"] = version
        for scope in map(scope_of, (log, users)):
            space.writes[scope.name("ada")] = KeyCopy(1, calls.encode(scope, value))

    users._run(run_step(scope_of(users), 5000, step))


def test_a_transaction_needs_the_version_of_the_fence_and_leaves_nothing_held():
    with Ring(3, partitions=4) as ring:
        client = ring.client()
        change(raise_fence, client, 2)
        assert runtime_of(client).state.ring.version == max(
            runtime_of(it).state.ring.version for it in ring
        )
        assert runtime_of(client).state.ring.fences == {b"users": 2}
        write_knowing(ring[1], 2, "known")
        change(lift_fence, ring[2], 1)
        with pytest.raises(dynamokv.UsageError) as refused:
            write_knowing(client, 1, "outdated")
        assert refused.value.cause == Cause.INDEXED
        assert client.atomic("log").get("ada", timeout=0.05) == "known"
        change(lift_fence, ring[2], 2)
        with pytest.raises(dynamokv.UsageError) as refused:
            write_knowing(client, 2, "dropped")
        assert refused.value.cause == Cause.INDEXED
        assert client.atomic("users").get("ada") == "known"
        client.atomic("users").put("ada", "plain")


def test_a_fence_says_why_it_cannot_be_raised(monkeypatch):
    monkeypatch.setattr(limits, "INDEXED_BUCKETS_MAX", 1)
    with Ring(3, partitions=4) as ring:
        change(raise_fence, ring[0], 1)
        with pytest.raises(dynamokv.UsageError, match="1 buckets"):
            change(raise_fence, ring[1], 1, "orders")
        ring.crash(1)
        ring.crash(2)
        with pytest.raises(dynamokv.Unavailable, match="voters"):
            change(raise_fence, ring[0], 2)
