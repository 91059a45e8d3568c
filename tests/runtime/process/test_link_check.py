"""The first calls of a process that has stood still."""

import asyncio
import signal
import subprocess
import sys
import time
from contextlib import AsyncExitStack, ExitStack
from functools import partial
from math import inf

import pytest
import time_machine

import dynamokv
from dynamokv.protocol.base.effects import Send
from dynamokv.protocol.coordinator.batch import first_owner
from dynamokv.runtime.process import link_check
from dynamokv.transport.sockets import SILENT_MS
from dynamokv.wire import messages as m
from tests.protocol.single_node import put_request
from tests.support.handles import runtime_of
from tests.support.small_rings import small_environment
from tests.waiting import SECONDS, pass_time, until, until_async

pytestmark = pytest.mark.slow

FUNCTION = """
import asyncio, sys, dynamokv
run, seeds, folder = lambda result: result, sys.argv[2:3], sys.argv[3]
match sys.argv[1]:
    case "asyncio":
        kv, run = dynamokv.AsyncClient(seeds), asyncio.new_event_loop().run_until_complete
    case "blocking":
        kv = dynamokv.connect(seeds)
    case "member":
        kv = dynamokv.join("127.0.0.1:0", seeds=seeds)
    case "worker":
        kv = dynamokv.join(data_dir=folder, shared=True)
for _ in sys.stdin:
    run(kv.batch_put({str(it): sys.argv[1] for it in range(20)})).raise_for_errors()
    print(run(kv.get("7")), flush=True)
"""


@pytest.mark.program
def test_the_first_write_after_a_freeze_succeeds(tmp_path):
    """It was sent on a connection that the member had closed, and raised ``Indeterminate``."""

    def invoke(kind):
        print(file=functions[kind].stdin, flush=True)
        functions[kind].send_signal(signal.SIGCONT)
        assert functions[kind].stdout.readline().strip() == kind

    with ExitStack() as stack:
        ring = [stack.enter_context(dynamokv.join())]
        seed, functions = ring[0].address, {}
        ring += [stack.enter_context(dynamokv.join("127.0.0.1:0", seeds=[seed])) for _ in range(2)]
        stack.enter_context(dynamokv.join(data_dir=tmp_path, shared=True))
        for kind in "member", "blocking", "asyncio", "worker":
            functions[kind] = process = subprocess.Popen(
                [sys.executable, "-c", FUNCTION, kind, seed, tmp_path],
                env=small_environment(),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
            stack.enter_context(process)
            stack.callback(process.kill)
            invoke(kind)
        functions["member"].send_signal(signal.SIGSTOP)
        pass_time(link_check.PAUSE_SECONDS + 1)  # It loses its links, but keeps its place.
        invoke("member")
        for process in functions.values():
            process.send_signal(signal.SIGSTOP)
        pass_time(SILENT_MS / 1000 + 2)
        # A put that is under way during the removal of its coordinator may rightly fail.
        maps = [runtime_of(it).state.ring for it in ring]
        until(lambda: all(len(it.member_ids) == 3 for it in maps), "the member is removed")
        for kind in functions:
            invoke(kind)


@pytest.mark.asyncio
@pytest.mark.parametrize("is_member", [False, True])
async def test_calls_after_a_suspend_wait_for_the_probe_and_keep_their_order(
    monkeypatch, is_member
):
    monkeypatch.setattr(link_check, "POLL_SECONDS", 3600)  # only an answer ends the wait
    async with await dynamokv.join_async() as member:
        seeds = [member.address]
        kv = await dynamokv.join_async("127.0.0.1:0", seeds=seeds) if is_member else None
        async with kv or dynamokv.AsyncClient(seeds) as kv:
            await kv.put("key", -1)
            with time_machine.travel(time.time() + 3600):
                *puts, cancelled = [asyncio.create_task(kv.put("key", it)) for it in range(12)]
                await asyncio.sleep(0)
                assert runtime_of(kv).calls.has_paused()
                assert not runtime_of(kv).state.requests.operations
                cancelled.cancel()
                await asyncio.gather(*puts)
                assert await kv.get("key") == 10


@pytest.mark.asyncio
async def test_a_call_after_a_blocking_step_is_sent_at_once():
    """The busy loop was taken for a freeze, and the wait for the probe used up the timeout."""
    async with await dynamokv.join_async() as member, dynamokv.AsyncClient([member.address]) as kv:
        await kv.put("key", 1)
        put = asyncio.create_task(kv.put("key", 2))
        pass_time(link_check.PAUSE_SECONDS + 0.1)
        await asyncio.sleep(0)
        assert runtime_of(kv).state.requests.operations
        await put


@pytest.mark.asyncio
@pytest.mark.parametrize("is_member", [False, True])
async def test_a_call_waits_only_for_the_links_that_it_needs(monkeypatch, is_member):
    """One frozen member delayed every call after a pause by two seconds."""
    # A member that seemed far on a busy machine would not coordinate the keys that it owns first.
    monkeypatch.setattr("dynamokv.protocol.overload.round_trips.NEAR_SECONDS", 3600)
    monkeypatch.setattr(link_check, "POLL_SECONDS", 3600)
    async with AsyncExitStack() as stack:
        kv = await stack.enter_async_context(await dynamokv.join_async())
        seeds = [kv.address]
        for _ in range(2):
            last = await dynamokv.join_async("127.0.0.1:0", seeds=seeds)
            await stack.enter_async_context(last)
        await kv.regroup()  # It returns when no partition moves, so the first owners are final.
        if not is_member:
            kv = await stack.enter_async_context(dynamokv.AsyncClient(seeds))
        runtime, silent = runtime_of(kv), runtime_of(last).node_id
        await until_async(lambda: len(runtime.state.peers.up) == 3, "all are linked")
        keys = {first_owner(runtime.state, b"\0%d" % it) == silent: str(it) for it in range(100)}
        send = runtime._link_check._send_probes
        runtime._link_check._send_probes = lambda peers: send({*peers} - {silent})
        with time_machine.travel(time.time() + 5):
            needs_it = asyncio.create_task(kv.put(keys[True], 1, consistency="all"))
            behind = asyncio.create_task(kv.put(keys[True], 2))
            await asyncio.wait_for(kv.put(keys[False], 1), SECONDS)
            assert len(runtime.calls._paused) == 1
            send([silent])
            await asyncio.gather(needs_it, behind)
            assert await kv.get(keys[True]) == 2


@pytest.mark.asyncio
@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_only_a_call_that_still_waits_cuts_the_check_short(monkeypatch, is_cancelled):
    """After two freezes in a row, a call from between them ended the second check at once."""
    monkeypatch.setattr(link_check, "POLL_SECONDS", 3600)
    monkeypatch.setattr(link_check, "CHECK_SECONDS", 3600)
    async with await dynamokv.join_async() as member, dynamokv.AsyncClient([member.address]) as kv:
        await kv.put("key", 0)
        runtime = runtime_of(kv)
        check, send = runtime._link_check, runtime._link_check._send_probes
        check._send_probes = lambda peers: None
        with time_machine.travel(time.time() + 5) as clock:
            hurried = asyncio.create_task(kv.get("key", timeout=0.1))
            await asyncio.sleep(0)
            if is_cancelled:
                hurried.cancel()
                await asyncio.wait([hurried])
            pass_time(0.1)
            clock.shift(5)
            put = asyncio.create_task(kv.put("key", 1, timeout=SECONDS))
            await asyncio.sleep(0)
            check._poll()
            assert runtime.calls.has_paused() == is_cancelled
            send([runtime_of(member).node_id])
            await asyncio.gather(hurried, return_exceptions=True)
            await put


@pytest.mark.asyncio
async def test_the_late_end_of_a_check_hides_no_second_freeze(monkeypatch):
    """An answer from before that freeze ended the check, and the next call did not wait."""
    monkeypatch.setattr(link_check, "POLL_SECONDS", 3600)
    async with await dynamokv.join_async() as member, dynamokv.AsyncClient([member.address]) as kv:
        await kv.put("key", 0)
        runtime, reply = runtime_of(kv), asyncio.Future()
        check, peer = runtime._link_check, runtime_of(member).node_id
        with time_machine.travel(time.time() + 5) as clock:
            check.beat()
            clock.shift(5)
            check._epochs[peer] = 0
            check._count_answers()
            runtime.calls.submit(put_request(budget_ms=round(SECONDS * 1000)), reply)
            assert runtime.calls.has_paused()
            assert type(await reply) is m.PutDone


@pytest.mark.asyncio
async def test_a_member_learns_the_topology_that_it_has_missed_before_it_writes(monkeypatch):
    """It coordinated puts though the ring had removed it, and they raised ``Indeterminate``."""
    monkeypatch.setattr(link_check, "POLL_SECONDS", 3600)
    async with AsyncExitStack() as stack:
        peer = await stack.enter_async_context(await dynamokv.join_async())
        join = partial(dynamokv.join_async, "127.0.0.1:0", seeds=[peer.address])
        kv = await stack.enter_async_context(await join())
        await kv.regroup()
        runtime, other = runtime_of(kv), runtime_of(peer)
        ahead = m.Identified(0, other.node_id, other.state.ring.epoch + 1)
        with time_machine.travel(time.time() + 5):
            with monkeypatch.context() as patch:
                patch.setattr(
                    other.core.life,
                    "on_identify",
                    lambda to, it: [Send(to, ahead._replace(id=it.id))],
                )
                put = asyncio.create_task(kv.put("key", 1))
                await until_async(lambda: runtime._link_check._answered_at < inf, "it has answered")
            assert runtime.calls._paused
            await stack.enter_async_context(await join())  # This begins the next epoch.
            await asyncio.wait_for(put, SECONDS)


def test_a_call_does_not_wait_for_a_ring_that_ended_during_the_pause(monkeypatch):
    monkeypatch.setattr(link_check, "CHECK_SECONDS", 0.5)
    monkeypatch.setattr("dynamokv.protocol.coordinator.retries.is_recent", within_two_seconds)
    with asyncio.Runner() as runner:
        with dynamokv.join() as member:
            kv = dynamokv.AsyncClient([member.address])
            runner.run(kv.put("key", 1))
        pass_time(link_check.PAUSE_SECONDS + 0.1)
        with pytest.raises(dynamokv.Unavailable):
            runner.run(kv.put("key", 2, timeout=3600))
        runner.run(kv.aclose())


def within_two_seconds(state, since):
    return state.clock.monotonic() < since + 2
