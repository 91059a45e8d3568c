"""Rate limits as an application sees them."""

from __future__ import annotations

import asyncio

import pytest

import dynamokv
from dynamokv import ConfigError, DistributedKVStore, NodeConfig, RateLimit, RateLimited, UsageError
from dynamokv.records.keys import LEASE_BUCKET, atomic_name
from dynamokv.wire.messages import FailedCode
from tests.protocol.extensions.paxos.requests import delete, increment, write
from tests.support.handles import session_of

SLOW = "1/s burst 1s"
"""The first call is allowed, and no other within a test."""


@pytest.mark.parametrize("caller", ["member", "client", "worker"])
def test_a_lock_is_renewed_and_released_among_calls_that_are_refused(caller, tmp_path) -> None:
    name = atomic_name(LEASE_BUCKET.encode(), b"job")
    shared = {"shared": True, "data_dir": tmp_path} if caller == "worker" else {}
    with dynamokv.join(**shared) as member, dynamokv.connect([member.address]) as client:
        session = session_of(client if caller == "client" else member)
        held = session.call(write(names=[name], expected=0))
        member.limit_rate("0.001/s")
        member.put("key", "takes the only token")
        for change in (write, delete):
            # All but the first call share a batch.
            calls = [increment(1), increment(1), change(names=[name], expected=held.version)]
            *refused, held = session.call_all(calls)
            assert {reply.code for reply in refused} == {FailedCode.RATE_LIMITED}
            assert held.applied
        assert session.call(write(names=[name], expected=0)).code == FailedCode.RATE_LIMITED


def test_a_limit_is_set_changed_and_lifted_while_the_member_runs() -> None:
    with dynamokv.join(durability="os") as kv, dynamokv.connect([kv.address]) as client:
        kv.limit_rate(SLOW, each_client=True)
        client.put("key", 1)
        with pytest.raises(RateLimited) as refused:
            client.put("key", 2)
        assert 0 < refused.value.retry_after <= 1
        assert kv.get("key") == 1
        assert kv.metrics()["counters"]["rate_limited"] == 1
        kv.limit_rate(None, each_client=True)
        client.put("key", 3)
        kv.limit_rate(SLOW, bucket="carts")
        carts = client.bucket("carts")
        carts.put("key", 1)
        with pytest.raises(RateLimited):
            carts.get("key")
        assert client.get("key") == 3
        kv.limit_rate(None, bucket="carts")
        assert carts.get("key") == 1
        kv.limit_rate(SLOW)
        kv.get("key")
        with pytest.raises(RateLimited):
            kv.get("key")
        with pytest.raises(UsageError, match="not both"):
            kv.limit_rate(SLOW, bucket="carts", each_client=True)


async def calls_beside_a_limited_bucket() -> tuple[list[object], list[object]]:
    limits = {"carts": SLOW}
    async with (
        dynamokv.AsyncNode(durability="os", bucket_rate_limits=limits) as kv,
        DistributedKVStore(nodes=[kv.address]) as client,
    ):
        carts = client.bucket("carts")
        limited = [carts.put(f"key {number}", number) for number in range(20)]
        free = [client.put(f"key {number}", number) for number in range(20)]
        found = await asyncio.gather(*limited, *free, return_exceptions=True)
        return found[:20], found[20:]


def test_concurrent_calls_share_messages_and_no_limits() -> None:
    """Calls of one moment travel together. One whose bucket is limited failed the others."""
    limited, free = asyncio.run(calls_beside_a_limited_bucket())
    assert sum(isinstance(one, RateLimited) for one in limited) == 19
    assert not any(isinstance(one, BaseException) for one in free)


@pytest.mark.parametrize(
    ("text", "limit"),
    [
        ("100/s", RateLimit(calls=100)),
        (100, RateLimit(calls=100)),
        (" 1.5 / s ", RateLimit(calls=1.5)),
        ("5MiB/s", RateLimit(bytes=5 << 20)),
        ("100 calls/s, 5 kB/s; BURST 500ms", RateLimit(100, 5000, 0.5)),
        (RateLimit(bytes=1), RateLimit(bytes=1)),
        (None, None),
    ],
)
def test_limits_are_written_in_many_ways(text: object, limit: RateLimit | None) -> None:
    assert NodeConfig(rate_limit=text).rate_limit == limit


@pytest.mark.parametrize(
    "text",
    [
        "fast",
        "100",
        "100/m",
        "0/s",
        "-1/s",
        "nan/s",
        "1/s burst",
        "burst 1s",
        "",
        True,
        RateLimit(),
    ],
)
def test_other_limits_are_refused(text: object) -> None:
    with pytest.raises(ConfigError, match="rate_limit must be a rate, such as 100/s"):
        NodeConfig(rate_limit=text)


def test_limits_by_bucket_come_from_a_mapping_or_a_text(monkeypatch: pytest.MonkeyPatch) -> None:
    expected = (("carts", RateLimit(calls=100)), ("sessions", RateLimit(bytes=1000)))
    assert NodeConfig(bucket_rate_limits=dict(expected)).bucket_rate_limits == expected
    monkeypatch.setenv("DYNAMOKV_BUCKET_RATE_LIMITS", "carts=100/s; sessions=1kB/s;")
    assert NodeConfig.load().bucket_rate_limits == expected
    for wrong in ("carts", 7, {"carts": "fast"}, {"": "1/s"}):
        with pytest.raises(ConfigError, match="bucket_rate_limits must"):
            NodeConfig(bucket_rate_limits=wrong)
