"""One process's writes of a key keep their order, also if an owner is slow (O1)."""

import asyncio

import pytest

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
