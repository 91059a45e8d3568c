"""Members and clients while freezegun or time-machine moves the clock, and afterwards."""

import asyncio
import threading
import time
from contextlib import ExitStack, suppress
from datetime import UTC, datetime

import freezegun
import pytest
import time_machine

import dynamokv
from dynamokv.causality.hlc import wall_ms_of
from dynamokv.util import real_time
from dynamokv.wire.messages.atomic import COMMIT
from tests.api.atomic.callers import SteppedCaller
from tests.documents import ROOT
from tests.support.handles import runtime_of
from tests.upgrade.releases import Release
from tests.waiting import pass_time

pytestmark = pytest.mark.slow


def frozen(year):
    return freezegun.freeze_time(datetime(year, 1, 1, tzinfo=UTC))


def travelled(year):
    return time_machine.travel(datetime(year, 1, 1, tzinfo=UTC))


def stopped(year):
    return time_machine.travel(datetime(year, 1, 1, tzinfo=UTC), tick=False)


def hold_lock(kv):
    with kv.lock("lock", ttl=30):
        pass


WRITES = (
    lambda kv: kv.put("key", 1, ttl=60),
    lambda kv: kv.extend("key", ttl=90),
    lambda kv: kv.delete("key"),
    lambda kv: kv.batch_put(dict.fromkeys("abcdef", 1)).raise_for_errors(),
    lambda kv: kv.atomic("atomic").incr("key"),
    lambda kv: kv.counters("counters").incr("key"),
    lambda kv: kv.sets("sets").add("key", "member"),
    hold_lock,
)


def use(*handles):
    for number, kv in enumerate(handles):
        for write in WRITES:
            write(kv)
        kv.put("last", number, ttl=60)
        assert handles[0].get("last") == number


@pytest.mark.parametrize(("move", "year"), [(frozen, 9999), (travelled, 3000), (travelled, 1960)])
def test_an_impossible_time_refuses_writes_and_leaves_no_trace(tmp_path, move, year):
    """One put in the year 9999 left a directory that never opened again."""
    with dynamokv.join(data_dir=tmp_path, tombstone_grace=1) as kv:
        kv.put("session", "Ada", ttl=600)
        kv.put("key", 0)
        with kv.lock("held", ttl=30), move(year):
            for write in WRITES:
                with pytest.raises(dynamokv.UsageError, match=f"year {year}"):
                    write(kv)
            pass_time(1.5)  # for the member's own jobs
        use(kv)
        with move(year):
            kv.close()
            with pytest.raises(dynamokv.ConfigError, match=f"year {year}"):
                dynamokv.join(data_dir=tmp_path)
    with dynamokv.join(data_dir=tmp_path) as kv:
        assert kv.get("session") == "Ada"
        use(kv)
        assert wall_ms_of(runtime_of(kv).state.hybrid.ceiling) / 1000 < time.time() + 60


@pytest.mark.parametrize("move", [frozen, travelled])
def test_a_ring_in_one_process_serves_at_other_dates_and_afterwards(move):
    """With the clock back, each member refused the others' timestamps as too far ahead."""
    with ExitStack() as stack:
        ring = [stack.enter_context(dynamokv.join())]
        seeds = [ring[0].address]
        ring += [stack.enter_context(dynamokv.join("127.0.0.1:0", seeds=seeds)) for _ in range(2)]
        ring.append(stack.enter_context(dynamokv.connect(seeds)))
        for year in 2012, 1970, 2100, 2400:
            with move(year):
                use(*ring)
            use(*ring)


@pytest.mark.parametrize("year", [1970, 2100])
def test_a_member_starts_and_its_keys_expire_in_frozen_time(tmp_path, year):
    with frozen(year) as clock, dynamokv.join(data_dir=tmp_path) as kv:
        use(kv)
        clock.tick(61)
        assert kv.get("last") is None
    with dynamokv.join(data_dir=tmp_path) as kv:
        use(kv)


def test_a_member_does_not_jump_ahead_of_other_processes():
    """After one put in 2100, the others refused this member's writes until then."""
    with dynamokv.join() as kv, Release(ROOT) as release:
        other = release.join("127.0.0.1:0", seeds=[kv.address])
        with dynamokv.connect([kv.address]) as client, frozen(2100):
            with pytest.raises(dynamokv.UsageError, match="year 2100"):
                kv.put("key", 1)
            client.batch_put(dict.fromkeys("uvwxyz", 2)).raise_for_errors()
        use(kv)
        assert other.get("z") == 2


def test_timers_run_on_a_frozen_loop_of_the_application():
    async def main():
        with frozen(2100):
            kv = await dynamokv.join_async()
            other = await dynamokv.join_async("127.0.0.1:0", seeds=[kv.address])
            await other.put("key", 1)
            await other.leave()
            await other.aclose()
        core = runtime_of(kv).core
        await real_time.sleep(2)
        assert core.next_deadline() > real_time.monotonic() - 1, "it still ticks"
        assert await kv.get("key") == 1
        await kv.aclose()

    asyncio.run(main())


@pytest.mark.parametrize("move", [frozen, stopped])
def test_a_dead_transaction_frees_its_keys_while_the_clock_stands(move):
    """Only the wall clock aborted it. The reads are shorter than its patience, and add up."""

    def is_free():
        with suppress(dynamokv.Overloaded):
            return bank.get("b", timeout=0.3) == 10
        return False

    with move(2100), dynamokv.join(partitions=4) as kv:
        (bank := kv.atomic("bank")).batch_put({"a": 10, "b": 10}).raise_for_errors()
        caller = SteppedCaller(kv, lambda tx: (tx[bank].decr("a"), tx[bank].incr("b")))
        caller.before(COMMIT)
        assert any(is_free() for _ in range(20))
        caller.finish()
        assert (caller.runs, bank.get("a"), bank.get("b")) == (2, 9, 11)


@pytest.mark.parametrize("real_asyncio", [True, False])
def test_the_waits_of_calls_end_in_frozen_time(real_asyncio):
    async def main():
        async with dynamokv.AsyncNode(partitions=4) as kv, kv.lock("job"):
            assert not await asyncio.create_task(kv.lock("job").acquire(timeout=0.05))
        with pytest.raises(TimeoutError):
            async with real_time.timeout(0.01):
                await asyncio.Event().wait()

    with freezegun.freeze_time("2100-01-01", real_asyncio=real_asyncio):
        asyncio.run(main())


def test_a_cancelled_timer_of_a_frozen_loop_ends_its_thread():
    async def main():
        loop, before = asyncio.get_running_loop(), set(threading.enumerate())
        timer = real_time.call_at(loop, loop.time() + 3600, pytest.fail)
        [thread] = set(threading.enumerate()) - before
        timer.cancel()
        thread.join()

    with frozen(2100):
        asyncio.run(main())
