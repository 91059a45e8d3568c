"""Members were healthy and silent while hints were full, or keys had no owner."""

import logging

import pytest

from dynamokv.cli.check import verdict
from dynamokv.testing import Ring


def count(caplog, start):
    return sum(text.startswith(start) for text in caplog.messages)


@pytest.mark.slow
@pytest.mark.parametrize("size", [100, 3500, 20_000])
def test_full_hints_are_unhealthy_and_logged_until_their_member_is_back(caplog, size):
    caplog.set_level(logging.INFO, "dynamokv")
    with Ring(4, partitions=4, n=1, consistency="ANY", hint_bytes_per_target=10_000) as ring:
        lone, client = ring[0], ring.client([ring[0]], consistency="ONE")
        ring.partition([lone, client])
        ring.advance(15)
        for number in range(400_000 // max(size, 1000)):
            lone.batch_put({f"key {number}": bytes(size)}, partial=True)
        ring.advance(15)
        status = lone.status()
        assert (status["healthy"], status["ready"], lone.metrics()["hints_full"]) == (
            False,
            True,
            1,
        )
        assert status["hints_full"] in status["not_ready_because"]
        assert status["hints_full"] in client.status()["not_ready_because"]
        assert sum(status["hints_full"] in line for line in verdict(status)) == 1
        assert count(caplog, "hints are full") == 1
        ring.heal()
        ring.advance(30)
        assert (lone.status()["healthy"], lone.status()["hints_full"]) == (True, "")
        assert count(caplog, "resolved: hints are full") == 1


@pytest.mark.slow
def test_keys_without_an_owner_are_logged_and_make_clients_unhealthy(caplog):
    caplog.set_level(logging.INFO, "dynamokv")
    with Ring(4, partitions=8) as ring:
        client = ring.client([ring[0]], consistency="ANY")
        ring.partition([ring[0], client])
        ring.advance(30)
        status = client.status()
        assert (status["healthy"], status["ready"], status["ownerless_partitions"]) == (
            False,
            True,
            2,
        )
        assert "2 of 8 partitions have no reachable owner" in " ".join(verdict(status))
        assert count(caplog, "some keys cannot be read: 2 of 8") == 1
        ring.heal()
        ring.advance(15)
        assert client.status()["healthy"]
        assert count(caplog, "resolved: some keys cannot be read") == 1
