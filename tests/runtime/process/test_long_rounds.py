"""In a long round of the application's loop, its calls serve the ring, and notice nothing of it."""

import asyncio
import logging
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from contextvars import ContextVar

import anyio
import pytest

import dynamokv
from dynamokv.api.plumbing.sessions.connection import HITS_IN_A_ROW
from dynamokv.limits import CALLS_AT_ONCE
from dynamokv.runtime.process import long_rounds
from dynamokv.util.logs import get_logger
from dynamokv.util.real_time import monotonic
from tests.support.handles import runtime_of, scope_of, session_of
from tests.waiting import SECONDS, pass_time, until_async

HANDLER_SECONDS = 0.02
HANDLERS = round(SECONDS / HANDLER_SECONDS)
"""Together they are busy for as long as a test may wait, unless its condition comes true."""

OPTIONS = {"durability": "os", "timeout": SECONDS}

log = get_logger("dynamokv.runtime")
owner = ContextVar("owner", default="nobody")


@pytest.fixture(params=["asyncio", "eager", "uvloop", "uvloop eager", "anyio"])
def run(request):
    """Runs a coroutine function on each kind of loop, whose callbacks must not fail."""
    new_loop = pytest.importorskip("uvloop").new_event_loop if "uvloop" in request.param else None
    failures = []

    async def start(main):
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda _, failure: failures.append(failure))
        if "eager" in request.param:
            loop.set_task_factory(asyncio.eager_task_factory)
        await main()

    async def in_task_group(main):
        async with anyio.create_task_group() as group:
            group.start_soon(start, main)

    def run(main):
        if request.param == "anyio":
            anyio.run(in_task_group, main)
        else:
            with asyncio.Runner(loop_factory=new_loop) as runner:
                runner.run(start(main))
        assert not failures

    return run


@asynccontextmanager
async def ring(**options):
    """A member on this loop, and a peer on its own thread."""
    async with dynamokv.AsyncNode(**{**OPTIONS, **options}) as kv:
        peer = await asyncio.to_thread(dynamokv.join, seeds=[kv.address], **OPTIONS)
        try:
            await kv.put("k", 0, consistency="ALL")
            yield kv, peer
        finally:
            await asyncio.to_thread(peer.close)


@contextmanager
def write_of(peer):
    """The future of a write that needs every member."""
    pool = ThreadPoolExecutor(1)
    try:
        yield pool.submit(peer.put, "theirs", 1, consistency="ALL", timeout=SECONDS)
    finally:
        pool.shutdown(wait=False)


@contextmanager
def one_round():
    turns = []
    asyncio.get_running_loop().call_soon(turns.append, 1)
    yield
    assert not turns, "the loop has come round"


async def read_until(kv, condition):
    """Make local reads, without ever yielding to the loop."""
    deadline = monotonic() + SECONDS
    with one_round():
        while not condition():
            assert monotonic() < deadline
            await kv.get("k", consistency="ONE")


async def is_written_within_round(peer, before, after):
    """Whether a peer's write ends while busy handlers share one round. Each awaits ``before``, is
    busy, and awaits ``after``."""
    seen, turns = [], []

    async def handle(number):
        await before(number)
        if not seen:
            asyncio.get_running_loop().call_soon(turns.append, 1)
            seen.append(stack.enter_context(write_of(peer)))
        if not (turns or seen[0].done()):
            pass_time(HANDLER_SECONDS)
            await after(number)
        elif not turns:
            seen.append(seen[0].result())

    async with AsyncExitStack() as stack:
        await asyncio.gather(*map(handle, range(HANDLERS)))
    return len(seen) > 1


async def nothing(_):
    pass


async def next_round(_):
    await asyncio.sleep(0)


# --- who serves -----------------------------------------------------------------------------------


@pytest.mark.sampled
@pytest.mark.parametrize("durability", ["os", "fsync"])
def test_a_task_that_never_yields_lets_the_write_of_a_peer_finish(run, durability, tmp_path):
    async def main():
        async with ring(data_dir=tmp_path, durability=durability) as (kv, peer):
            with write_of(peer) as write:
                await read_until(kv, write.done)
            write.result()
            assert await kv.get("theirs", consistency="ONE") == 1

    run(main)


CALLS = {
    "put": lambda kv, key: kv.put(key, 1),
    "get": lambda kv, key: kv.get(key, consistency="ALL"),
    "batch": lambda kv, key: kv.batch_put({key: 1, f"{key}'": 1}),
    "atomic": lambda kv, key: kv.atomic("a").put(key, 1),
    "counter": lambda kv, key: kv.counters("c").incr(key),
}


@pytest.mark.sampled
@pytest.mark.parametrize("name", CALLS)
def test_each_kind_of_request_serves(run, name):
    async def main():
        async with ring() as (kv, peer):
            await CALLS[name](kv, "first")
            assert await is_written_within_round(
                peer, next_round, lambda number: CALLS[name](kv, str(number))
            )

    run(main)


@pytest.mark.slow
def test_a_hit_of_the_read_table_serves():
    async def main():
        async with ring() as (kv, peer):
            session, name = session_of(kv), scope_of(kv).name("k")
            while session.copy_of(name) is None:
                await kv.get("k")
            with write_of(peer) as write:
                deadline = monotonic() + SECONDS
                while not write.done() and monotonic() < deadline:
                    for _ in range(HITS_IN_A_ROW):
                        session.copy_of(name)
                write.result(0)

    asyncio.run(main())


@pytest.mark.sampled
def test_handlers_that_only_take_their_replies_serve(run):
    async def main():
        async with ring() as (kv, peer):
            calls = runtime_of(kv).calls

            async def get(number):
                if number < HANDLERS - 1:
                    await kv.get(str(number), consistency="ALL", timeout=SECONDS)
                else:  # all others are answered in this round, and so wake in the next
                    await read_until(kv, lambda: not len(calls))
                    await asyncio.sleep(0)

            assert await is_written_within_round(peer, get, nothing)

    run(main)


@pytest.mark.sampled
def test_the_process_that_runs_a_shared_member_serves_it(run, tmp_path):
    async def main():
        async with ring(shared=True, data_dir=tmp_path) as (kv, peer):
            assert await is_written_within_round(peer, next_round, lambda it: kv.put(str(it), 1))

    run(main)


@pytest.mark.sampled
@pytest.mark.parametrize("kind", ["client", "worker"])
def test_a_client_or_worker_takes_its_replies_within_the_round(run, kind, tmp_path):
    async def main():
        async with AsyncExitStack() as stack:
            if kind == "client":
                member = stack.enter_context(dynamokv.join(**OPTIONS))
                kv = dynamokv.DistributedKVStore([member.address])
            else:
                kv = dynamokv.AsyncNode(shared=True, data_dir=tmp_path, **OPTIONS)
            await stack.enter_async_context(kv)
            calls, unanswered = runtime_of(kv).calls, []

            async def handle(number):
                await asyncio.sleep(0)
                if len(calls) == len(unanswered) == number:  # no reply has come so far
                    unanswered.append(pass_time(HANDLER_SECONDS))
                    await kv.put(str(number), 1, timeout=SECONDS)

            await asyncio.gather(*map(handle, range(HANDLERS)))
            assert len(unanswered) < HANDLERS

    run(main)


@pytest.mark.slow
def test_a_request_times_out_within_the_round():
    async def main():
        async with ring() as (kv, _):
            runtime = runtime_of(kv)
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(runtime.transport, "send", lambda *_: True)
                put = asyncio.create_task(kv.put("lost", 1, consistency="ALL", timeout=0.1))
                await asyncio.sleep(0)
                await read_until(kv, lambda: not len(runtime.calls))
            with pytest.raises(dynamokv.Indeterminate):
                await put

    asyncio.run(main())


@pytest.mark.sampled
def test_queued_writes_keep_their_order_and_wake_nobody_within_the_round(run):
    async def main():
        async with ring() as (kv, _):
            calls, count = runtime_of(kv).calls, 4 * CALLS_AT_ONCE
            puts = [kv.put(str(it % 50), it, timeout=SECONDS) for it in range(count)]
            tasks = [*map(asyncio.create_task, puts)]
            if asyncio.get_running_loop().get_task_factory() is None:  # they are not eager
                await asyncio.sleep(0)
            tasks[0].cancel()
            await read_until(kv, lambda: not len(calls))
            assert not any(task.done() for task in tasks)
            assert not asyncio.current_task().cancelling()
            await asyncio.gather(*tasks[1:])
            for last in range(count - 50, count):
                assert (await kv.read(str(last % 50))).values == [last]

    run(main)


# --- what stays apart -----------------------------------------------------------------------------


@asynccontextmanager
async def serving(work):
    """A member whose served work is ``work``. Yields it, and the list of the works that began."""
    async with dynamokv.AsyncNode(**OPTIONS) as kv:
        began = []
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(long_rounds, "SERVE_SECONDS", -1)
            await until_async(lambda: monotonic() > runtime_of(kv).serve_at, "it is due")
            patch.setattr(runtime_of(kv), "handle_due", lambda: (began.append(1), work()))
            yield kv, began


@contextmanager
def log_handler(emit):
    handler = logging.Handler()
    handler.emit = emit
    log.addHandler(handler)
    try:
        yield
    finally:
        log.removeHandler(handler)


def read_at_once(kv):
    """What an eager task does, on any Python."""
    with pytest.raises(StopIteration):
        kv.get("k", consistency="ONE").send(None)


def test_short_rounds_and_other_threads_do_not_serve():
    async def main():
        async with serving(list) as (kv, began):
            for _ in range(3):
                await asyncio.sleep(0)
                read_at_once(kv)
            with ThreadPoolExecutor(1) as pool:
                pool.submit(kv.blocking.get, "k", consistency="ONE").result()
            assert not began
            read_at_once(kv)
            assert began

    asyncio.run(main())


def test_a_member_on_its_own_thread_asks_no_caller():
    with dynamokv.join(**OPTIONS) as kv:
        assert runtime_of(kv).serve_at == float("inf")


def test_context_variables_stay_with_their_task(run):
    seen = []

    def work():
        seen.append(owner.get())
        asyncio.get_running_loop().call_soon(lambda: seen.append(owner.get()))
        owner.set("the ring")

    async def main():
        async with serving(work) as (kv, began):
            owner.set("the caller")
            await read_until(kv, lambda: began)
            await asyncio.sleep(0)
            assert (seen, owner.get()) == (["nobody", "nobody"], "the caller")

    run(main)


def test_an_error_is_logged_in_the_next_round_and_reaches_no_caller(run):
    records = []

    async def main():
        async with serving(lambda: 1 / 0) as (kv, began):
            with log_handler(records.append):
                await read_until(kv, lambda: began)
                assert not records
                log.warning("the caller's own")
                await asyncio.sleep(0)
        assert [it.exc_info and it.exc_info[0] for it in records] == [None, ZeroDivisionError]

    run(main)


def test_ctrl_c_reaches_the_caller_through_the_handler_of_the_application():
    """The handler was exchanged for each turn, which removed one that C code had set."""
    handlers = []

    def press_ctrl_c():
        handlers.append(signal.getsignal(signal.SIGINT))
        if len(handlers) == 1:
            signal.raise_signal(signal.SIGINT)

    async def main():
        async with serving(press_ctrl_c) as (kv, began):
            before = signal.signal(signal.SIGINT, signal.default_int_handler)
            try:
                with pytest.raises(KeyboardInterrupt):
                    await read_until(kv, lambda: len(began) > 1)
            finally:
                signal.signal(signal.SIGINT, before)
            assert handlers[0] is signal.default_int_handler
            await kv.put("afterwards", 1)

    asyncio.run(main())


def test_no_call_serves_from_within_a_step(run):
    """The log handler of a malformed frame stands for any code that interrupts a step."""

    async def main():
        async with serving(lambda: read_at_once(kv)) as (kv, began):
            await read_until(kv, lambda: began)
            reads = []
            with log_handler(lambda _: reads.append(read_at_once(kv))):
                runtime_of(kv).on_frame(b"", b"malformed")
            assert len(began) == len(reads) == 1

    run(main)


@pytest.mark.sampled
def test_a_watcher_gets_its_news_in_a_later_round(run):
    async def main():
        async with ring() as (kv, peer):
            seen, calls = [], runtime_of(kv).calls

            async def watch():
                async for entry in kv.watch("theirs"):
                    seen.append(entry.value)

            watcher = asyncio.create_task(watch())
            await until_async(lambda: seen and calls._polls, "it watches")
            with write_of(peer) as write:
                await read_until(kv, lambda: write.done() and not calls._polls)
            assert seen == [None]
            await until_async(lambda: seen == [None, 1], "the news arrives")
            watcher.cancel()

    run(main)
