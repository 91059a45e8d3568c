"""The limit on the tasks that wait within calls: a spike is refused there, and bulk work is not."""

import asyncio
import contextlib
from collections import Counter

import pytest
import pytest_asyncio

import dynamokv
from dynamokv import limits
from dynamokv.api.plumbing import turns
from dynamokv.api.plumbing.sessions import waiters, waiting_tasks
from dynamokv.runtime.calls import call_queue, waiting_writes
from tests.support.handles import runtime_of

pytestmark = pytest.mark.asyncio

LIMIT = 40


class StatedLimits:
    """The limits of the runtime's own queues, which these tests leave as they are."""

    CALLS_WAITING_MAX = limits.CALLS_WAITING_MAX

    def __getattr__(self, name):
        return getattr(limits, name)


@pytest.fixture(autouse=True)
def low_limit(monkeypatch):
    for module in (call_queue, waiting_writes):
        monkeypatch.setattr(module, "limits", StatedLimits())
    monkeypatch.setattr(limits, "CALLS_WAITING_MAX", LIMIT)
    for module in (waiting_tasks, waiters, turns):
        monkeypatch.setattr(module, "WATCHED_FROM", 4)
    monkeypatch.setattr(waiting_tasks.this_thread, "tasks", waiting_tasks.WaitingTasks())
    yield
    assert waiting_tasks.this_thread.tasks.count == 0


@pytest_asyncio.fixture
async def kv(request):
    kind = getattr(request, "param", "member")
    async with contextlib.AsyncExitStack() as stack:
        if kind == "view":
            yield stack.enter_context(dynamokv.join(partitions=8)).asyncio
            return
        handle = await stack.enter_async_context(dynamokv.AsyncNode(partitions=8))
        if kind == "client":
            handle = await stack.enter_async_context(dynamokv.AsyncClient([handle.address]))
        yield handle


class Arrivals:
    """Starts a task for each call, so many in each round of the loop, and never waits for one."""

    def __init__(self, call):
        self._call = call
        self.under_way = self.most = 0
        self.done, self.refused = [], []

    async def run(self, *rounds):
        async with asyncio.TaskGroup() as tasks:
            started = 0
            for count in rounds:
                for number in range(started, started := started + count):
                    tasks.create_task(self._one(number))
                await asyncio.sleep(0)
        return self

    async def _one(self, number):
        self.most = max(self.most, self.under_way)
        self.under_way += 1
        try:
            await self._call(number)
            self.done.append(number)
        except dynamokv.Overloaded:
            self.refused.append(number)
        self.under_way -= 1


SPIKE = (10, 30, 100, 200)


@pytest.mark.parametrize("kv", ["member", "client", "view"], indirect=True)
async def test_a_spike_is_refused_at_the_limit_and_refused_writes_change_nothing(kv):
    """Answered calls were not counted while their tasks waited to go on, so none was refused."""
    spike = await Arrivals(lambda number: kv.put(f"k{number}", number)).run(*SPIKE)
    assert spike.refused
    assert spike.most == LIMIT
    assert {value async for _, value in kv.items()} == set(spike.done)
    assert runtime_of(kv).state.counters["overloaded_calls"] == len(spike.refused)


@pytest.mark.parametrize("level", ["ONE", "QUORUM"])
async def test_local_reads_that_let_the_loop_run_count_too(kv, level):
    await kv.put("k", 1)

    def call(number):
        return kv.get("k", consistency=level) if number % 4 else kv.put(f"k{number}", 1)

    assert (await Arrivals(call).run(30, 100, 2000)).most == LIMIT


@pytest.mark.slow
async def test_so_is_a_spike_of_calls_that_retry_or_wait_for_their_turn_at_a_key(kv):
    ordinary, atomic, sets = kv.bucket("o", resolver="latest"), kv.atomic("a"), kv.sets("s")
    indexed = kv.atomic("i")
    await indexed.create_index(dynamokv.Index("n", field="n"))

    async def increment(tx):
        await tx[atomic].put("t", await tx[atomic].get("t", 0) + 1)

    async def updated():
        return len([item async for item in ordinary.items()])

    async def size():
        return len(await sets.get("k"))

    for call, count in [
        (lambda number: ordinary.update(f"k{number}", lambda _: 1), updated),
        (lambda _: atomic.update("k", lambda n: n + 1, default=0), lambda: atomic.get("k")),
        (lambda _: kv.transact(increment), lambda: atomic.get("t")),
        (lambda number: sets.add("k", number), size),
    ]:
        spike = await Arrivals(call).run(*SPIKE)
        assert spike.refused
        assert spike.most == LIMIT
        assert await count() == len(spike.done)

    spike = await Arrivals(lambda number: indexed.put("k", {"n": number})).run(*SPIKE)
    assert spike.refused
    assert spike.most <= LIMIT + 1  # The leader of a shared commit is not counted in its pause.
    assert await indexed.get("k") == {"n": max(spike.done)}


@pytest.mark.parametrize("kv", ["member", "client", "view"], indirect=True)
async def test_one_gather_after_another_may_exceed_the_limit_with_calls_of_several_steps(kv):
    bucket = kv.atomic()
    await bucket.put("warm", 0)
    for expected in (1, 2):
        updates = (bucket.update(f"k{it}", lambda n: n + 1, default=0) for it in range(3 * LIMIT))
        assert Counter(await asyncio.gather(*updates)) == {expected: 3 * LIMIT}


async def test_a_producer_looks_like_a_spike_so_neither_is_refused_below_the_limit(kv):
    """The manual gives this as the reason why a service needs a bound of its own."""
    seen = {"service": [], "producer": []}

    async def put(who, number):
        seen[who].append(waiting_tasks.this_thread.tasks.count)
        await kv.put(f"{who}{number}", number)

    service = await Arrivals(lambda number: put("service", number)).run(10, 10, 10)
    async with asyncio.TaskGroup() as tasks:
        for row in range(30):
            tasks.create_task(put("producer", row))
            if row % 10 == 9:
                await asyncio.sleep(0)  # as when it reads the next page of its source

    for backlog in seen.values():
        assert backlog[0] < backlog[10] < backlog[-1]
    assert len(service.done) == len([key async for key in kv.keys("producer")]) == 30


async def test_a_task_that_retries_without_a_pause_lets_the_others_end(kv):
    refusals = Counter()

    async def insist(number):
        while refusals[number] < 100_000:
            try:
                return await kv.put(f"k{number}", number)
            except dynamokv.Overloaded:
                refusals[number] += 1
        raise AssertionError("the loop never came round")

    assert len((await Arrivals(insist).run(10, 30, 30)).done) == 70
    assert refusals
