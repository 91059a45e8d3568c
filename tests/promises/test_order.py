"""One process's writes of a key keep their order, also if an owner is slow (O1)."""

import asyncio

import pytest

from dynamokv import limits
from dynamokv.testing import Ring

# Each has the later write, and the value that the key has a minute after it.
LATER = {
    "put": (lambda jobs: jobs.put("job", "done"), "done"),
    "delete": (lambda jobs: jobs.delete("job"), None),
    "batch": (lambda jobs: jobs.batch_put({"a": 1, "job": "done", "b": 2}), "done"),
    "extend": (lambda jobs: jobs.extend("job", 3600), "running"),
}


@pytest.mark.slow
@pytest.mark.parametrize("later", LATER)
@pytest.mark.parametrize("is_cancelled", [False, True])
def test_the_later_write_wins_after_a_pause_of_any_owner(later, is_cancelled):
    """It went to another coordinator, and the earlier put replaced it when the pause ended."""
    write, expected = LATER[later]

    async def write_twice(ring, jobs, owner):
        ring.pause(owner)
        earlier = asyncio.ensure_future(jobs.put("job", "running", ttl=30))
        await asyncio.sleep(0)
        ring.advance(0.4)
        if is_cancelled:
            earlier.cancel()
        second = asyncio.ensure_future(write(jobs))
        await asyncio.sleep(0)
        ring.advance(0.3)
        ring.resume(owner)
        await asyncio.wait([earlier, second])
        assert second.result()

    with Ring(3, partitions=8) as ring:
        kv = ring.client()
        for number, owner in enumerate(ring):
            asyncio.run(write_twice(ring, kv.asynchronous.bucket(str(number)), owner))
            ring.advance(5 if expected is None else 60)
            assert kv.bucket(str(number)).get("job") == expected


@pytest.mark.parametrize("through", ["member", "client"])
def test_a_later_write_wins_over_a_batch_that_is_sent_in_parts(through, monkeypatch):
    """The put went between two parts, and the batch's last part replaced it."""
    monkeypatch.setattr(limits, "BATCH_ITEMS_MAX", 2)
    keys = [*"abcdefg"]

    async def write(jobs):
        await asyncio.gather(
            jobs.batch_put(dict.fromkeys(keys, "new")),
            jobs.put("g", "running"),
            jobs.batch_delete(["f", "e", "d"]),
            jobs.put("d", "done"),
        )
        return [await jobs.get(key) for key in "cdefg"]

    with Ring(4, partitions=8) as ring:
        kv = ring[0] if through == "member" else ring.client()
        found = asyncio.run(write(kv.asynchronous.bucket("jobs")))
    assert found == ["new", "done", None, None, "running"]
