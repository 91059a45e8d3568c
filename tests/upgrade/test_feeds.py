"""Clients and workers of the previous release cannot write past a feed. New workers keep it."""

import pytest

from tests.upgrade.load import PATIENT
from tests.upgrade.programs import feeds
from tests.upgrade.releases import RemoteError
from tests.upgrade.rings import Ring

pytestmark = pytest.mark.program


def test_the_previous_release_only_reads_a_bucket_with_a_feed(old, new, tmp_path):
    ring = Ring(tmp_path, **PATIENT)
    member = ring.start(new, 0, shared=True)
    worker = ring.attach(new, 0)
    earlier = [
        it.atomic("orders") for it in (old.connect(ring.seeds, **PATIENT), ring.attach(old, 0))
    ]
    for orders in earlier:
        orders.put("a", "before")
    worker.run(feeds.create)
    for orders in earlier:
        assert orders.get("a") == "before"
        with pytest.raises(RemoteError, match="UpgradeRequired"):
            orders.put("a", "unseen")
        with pytest.raises(RemoteError, match="UpgradeRequired"):
            orders.clear()
    assert worker.run(feeds.write_and_follow) == ["before", "seen", "awaited"]
    member.atomic("orders").drop_feed("search")
    for number, orders in enumerate(earlier):
        orders.put("a", number)
        assert member.atomic("orders").get("a") == number
