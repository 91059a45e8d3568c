"""Buckets with ``max_stale`` in a ring that still has a member without watches."""

import pytest

import dynamokv
from dynamokv.api.plumbing.feeds.keys import WatchedKeys
from tests.support.handles import session_of
from tests.waiting import SECONDS, until

pytestmark = pytest.mark.program


def test_gets_are_ordinary_reads_and_the_log_says_so_once(old_release, caplog):
    def warnings():
        return [it.getMessage() for it in caplog.records if it.name == "dynamokv.copies"]

    old = old_release.join("127.0.0.1:0")
    [address] = [member["address"] for member in old.status()["members"].values()]
    with dynamokv.join(seeds=[address]) as member, dynamokv.connect([address]) as client:
        for number, kv in enumerate((member, client), 1):
            flags = kv.bucket("flags", max_stale=1.0, timeout=SECONDS)
            flags.get("k")
            until(lambda: len(warnings()) == number, "the warning")  # noqa: B023
            for value in range(20):
                flags.put(f"k{value}", value)
                assert [flags.get(f"k{value}"), flags.get(f"k{value}")] == [value, value]
            assert kv.metrics()["local_copies"] == kv.metrics()["local_copy_hits"] == 0
            assert session_of(kv).parts()[WatchedKeys].subscriptions._last_handle == 1
    assert ["upgrade all members" in text for text in warnings()] == [True, True]
