"""Feeds in the workers of a shared member."""

import pytest

import dynamokv
from dynamokv.runtime.shared import host


@pytest.mark.slow
def test_a_worker_that_has_missed_the_fence_of_a_feed_does_not_give_it_up(tmp_path, monkeypatch):
    """A ready feed without its fence is lost, so a worker must not judge by an old topology."""
    monkeypatch.setattr(host, "POLL_SECONDS", 3600)  # the member announces no topology by itself
    settings = {"data_dir": tmp_path, "durability": "os", "partitions": 8}
    with (
        dynamokv.join("127.0.0.1:0", shared=True, **settings) as worker,
        dynamokv.connect([worker.address]) as client,
    ):
        client.atomic("orders").create_feed("search")
        client.atomic("orders").put("a", "new")
        with worker.atomic("orders").changes("search") as follower:
            assert [it.new for it in follower.get(10)] == ["new"]
