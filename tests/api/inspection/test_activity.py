"""Hot keys, and the causes of slow calls, on real members, workers and clients."""

import asyncio
import contextlib
import os
import signal
import threading
import time
from functools import partial

import pytest

import dynamokv
from dynamokv.api.inspection.activity import RingActivity
from dynamokv.protocol.extensions.eviction.backpressure import WaitingWrites
from dynamokv.runtime.calls.sampling import SAMPLE_MAX, KeySample
from dynamokv.runtime.inspection import member as observing
from dynamokv.runtime.inspection import waits
from dynamokv.util.gil import HAS_GIL
from tests.cli.commands import start_member
from tests.support.handles import runtime_of
from tests.waiting import pass_time, until

DELAY = 0.6


@pytest.fixture
def keep():
    with contextlib.ExitStack() as stack:
        yield stack.enter_context


@pytest.fixture
def ring(keep, tmp_path):
    def start(size, **settings):
        members = []
        for number in range(size):
            own = {"seeds": [it.address for it in members], "data_dir": tmp_path / str(number)}
            members.append(keep(dynamokv.join("127.0.0.1:0", **own | settings)))
        return members

    return start


def look(kv):
    activity = RingActivity(kv, 100)
    kv._run(activity.begin())
    return lambda: kv._run(activity.measure(0.1))


def cause_of(kv, key):
    measure = look(kv)
    calls = until(lambda: [it for it in measure()["slow_calls"] if it["key"] == key], "the call")
    call = max(calls, key=lambda it: it["seconds"])
    assert call["process"].endswith(f"/{os.getpid()}")
    return call["waited_for"], call["at"]


def make_local(bucket, key):
    until(
        lambda: [bucket.get(key) for _ in range(50)] and bucket.explain(key)["read"]["local"], key
    )


@pytest.mark.slow
def test_an_idle_member_samples_its_waits_seldom_until_it_is_called(ring, monkeypatch):
    monkeypatch.setattr(waits, "IDLE_AFTER_SECONDS", 0.1)
    monkeypatch.setattr(waits, "IDLE_SAMPLE_SECONDS", 0.1)
    [member] = ring(1)
    intervals = runtime_of(member).background.intervals
    with member.watch("other") as watch:
        next(watch)
        calls = runtime_of(member).calls
        until(lambda: intervals["waits"] == 0.1, "it is idle")
        polls, sampler = calls.polls_made, set()
        until(lambda: sampler.add(intervals["waits"]) or calls.polls_made > polls + 1, "two polls")
        assert sampler == {0.1}, "a watch is no work"
    until(lambda: member.put("key", 1) and intervals["waits"] == waits.SAMPLE_SECONDS, "it samples")


def test_a_sample_is_bounded_and_finds_a_key_with_a_fifth_of_the_calls():
    sample = KeySample()
    for number in range(50_000):
        sample.add(b"%d" % number if number % 5 else b"hot")
    assert len(sample._kept[0]) < SAMPLE_MAX
    total, names, counts = sample.take()
    assert names[0] == b"hot"
    assert (total, counts[0]) == pytest.approx((50_000, 10_000), rel=0.35)


@pytest.mark.slow
def test_each_call_counts_once_wherever_it_is_answered(ring, keep, tmp_path):
    a, b = ring(2)
    worker = keep(
        dynamokv.join("127.0.0.1:0", seeds=[a.address], data_dir=tmp_path / "w", shared=True)
    )
    client = keep(dynamokv.connect([a.address]))
    readers = {
        "table": worker.atomic("b"),
        "loan": client.bucket("b"),
        "copy": client.bucket("b", max_stale=30),
        "replica": b.bucket("b", consistency="one"),
    }
    assert not readers["loan"].explain("loan")["read"]["local"]
    until(lambda: all(runtime_of(it).observer._member for it in (worker, client)), "reporters")

    def counts(call, table):
        measure()
        for _ in range(20):
            call()
        found = measure()
        seconds = found["seconds"]
        return [
            (it["key"], round(it["per_second"] * seconds), it.get("local_share"))
            for it in found[table]
        ]

    def counts_locally(key, bucket):
        make_local(bucket, key)
        return counts(lambda: bucket.get(key), "reads") == [(key, 20, 1)]

    measure = look(a)
    for key, bucket in readers.items():
        bucket.put(key, 1)
        until(partial(counts_locally, key, bucket), key)
    # A client sends a slow read to a second member, which counts it too.
    get = partial(client.get, "k", consistency="all")
    until(lambda: counts(get, "reads")[:1] == [("k", 20, 0)], "reads without a hedge")
    everywhere = [it.atomic() for it in (a, worker, client)]
    written = partial(counts, lambda: [it.incr("n") for it in everywhere], "writes")
    until(lambda: written() == [("n", 60, None)], "writes without a retry")


@pytest.mark.slow
def test_keys_are_sampled_only_while_somebody_looks(ring, keep, monkeypatch):
    monkeypatch.setattr(observing, "LOOK_SECONDS", 0.5)
    [kv] = ring(1)
    client = keep(dynamokv.connect([kv.address]))

    def tapped():
        return {"get" in vars(runtime_of(it).table) for it in (kv, client)}

    assert tapped() == {False}
    measure = look(kv)
    until(lambda: measure() and tapped() == {True}, "sampling")
    client.put("session-id", 1)
    assert "session-id" not in repr([kv.status(), kv.metrics()])
    until(lambda: tapped() == {False}, "its end")


@pytest.mark.slow
def test_a_slow_disk_is_named_from_everywhere(ring, keep, monkeypatch):
    a, b = ring(2, read_lease=0)
    client, engine = keep(dynamokv.connect([a.address])), runtime_of(b).committer.engine
    apply = engine.apply
    with monkeypatch.context() as patch:
        patch.setattr(engine, "apply", lambda *it, **kw: pass_time(DELAY) or apply(*it, **kw))
        b.put("own", 1)
        asyncio.run(a.asyncio.put("peer's", 1))
        client.atomic().put("client's", 1)
    for key in ("own", "peer's", "client's"):
        assert cause_of(a, key) == ("disk", [b.address])


@pytest.mark.slow
def test_a_peer_whose_answer_is_lost(ring, monkeypatch):
    monkeypatch.setattr(waits, "LATE_SECONDS", 60)  # a busy machine would be blamed instead
    a, b = ring(2, read_lease=0)
    with monkeypatch.context() as patch:
        patch.setattr(runtime_of(b).transport, "send", lambda *_: True)
        with pytest.raises(dynamokv.QuorumError):
            a.get("k", timeout=DELAY)
    assert cause_of(a, "k") == ("peer", [b.address])


@pytest.mark.slow
def test_a_holder_of_a_lease_that_stands_still(ring):
    a, _, c = ring(3, read_lease=1)
    make_local(c, "k")
    runtime_of(c).loop.call_soon_threadsafe(pass_time, DELAY)
    a.put("k", 1)
    assert cause_of(a, "k") == ("lease", [c.address])


@pytest.mark.slow
def test_a_write_that_waits_for_room(monkeypatch):
    monkeypatch.setattr(WaitingWrites, "_share_with", lambda *_: 1.0)
    monkeypatch.setattr(WaitingWrites, "keep_waiting", lambda _, it: time.monotonic() < it.until)

    async def main():
        async with dynamokv.AsyncNode("127.0.0.1:0", memory_bytes_max=1 << 24) as kv:
            await kv.put("k", 1, timeout=2 * DELAY)
            assert await asyncio.to_thread(cause_of, kv.blocking, "k") == ("room", [kv.address])

    asyncio.run(main())


@pytest.mark.slow
def test_an_event_loop_that_is_blocked(ring):
    [kv] = ring(1)
    runtime_of(kv).loop.call_soon_threadsafe(pass_time, DELAY)
    kv.put("k", 1)
    assert cause_of(kv, "k") == ("stall", [kv.address])


@pytest.mark.slow
@pytest.mark.skipif(not HAS_GIL, reason="there is no GIL")
@pytest.mark.parametrize("runs_member", [True, False])
def test_a_thread_that_keeps_the_gil(ring, keep, tmp_path, runs_member):
    if runs_member:
        [kv] = ring(1, shared=True)
    else:
        member = start_member(tmp_path, "127.0.0.1:0")
        keep(contextlib.ExitStack()).callback(member.stop, signal.SIGTERM)
        kv = keep(dynamokv.connect([member.address]))
    # One call of C, during which no other thread runs.
    thread = threading.Timer(0.05, sum, [range(30_000_000)])
    thread.start()
    while thread.is_alive():
        kv.put("k", 1)
    assert cause_of(kv, "k") == ("gil", [kv.address] if runs_member else [])


@pytest.mark.slow
def test_the_slow_steps_of_a_transaction_are_named(ring, monkeypatch):
    [kv] = ring(1)
    engine = runtime_of(kv).committer.engine
    apply, measure = engine.apply, look(kv)
    with monkeypatch.context() as patch:
        patch.setattr(engine, "apply", lambda *it, **kw: pass_time(DELAY / 3) or apply(*it, **kw))
        kv.transact(lambda tx: tx[kv.atomic()].batch_put({"a": 1, "b": 2}))
    steps = {"hold", "commit", "release"}
    until(lambda: {it["action"] for it in measure()["slow_calls"]} == steps, "all steps")


@pytest.mark.slow
def test_the_slow_requests_of_a_lock_are_logged_but_not_the_wait_for_it(ring, keep, monkeypatch):
    [kv] = ring(1)
    client, engine = keep(dynamokv.connect([kv.address])), runtime_of(kv).committer.engine
    with client.lock("held"):
        assert not kv.lock("held").acquire(timeout=3 * DELAY)
    apply, measure = engine.apply, look(kv)

    def actions():
        return {it["action"] for it in measure()["slow_calls"] if it["key"] == "job"}

    with monkeypatch.context() as patch:
        patch.setattr(engine, "apply", lambda *it, **kw: pass_time(DELAY / 3) or apply(*it, **kw))
        with client.lock("job", ttl=6):
            until(lambda: "renew" in actions(), "a renewal")
    until(lambda: actions() == {"acquire", "renew", "release"}, "the release")
    assert all(it["seconds"] < 2 * DELAY for it in measure()["slow_calls"] if it["key"] == "held")


@pytest.mark.slow
def test_a_call_that_waits_longer_for_its_turn_than_for_the_disk(ring, monkeypatch):
    """The short wait for the disk hid the long one in the queue, so the cause was unknown."""
    monkeypatch.setattr("dynamokv.limits.CALLS_AT_ONCE", 1)
    kv, other = ring(2, read_lease=0)
    engine = runtime_of(other).committer.engine
    apply = engine.apply

    async def write():
        await asyncio.gather(*(kv.asyncio.put(f"k{it}", 1, timeout=30) for it in range(8)))

    with monkeypatch.context() as patch:
        patch.setattr(engine, "apply", lambda *it, **kw: pass_time(DELAY / 4) or apply(*it, **kw))
        asyncio.run(write())
    assert cause_of(kv, "k7") == ("queue", [kv.address])


@pytest.mark.slow
def test_a_call_during_which_its_worker_takes_the_member_over(keep, tmp_path):
    member = start_member(tmp_path, f"dynamokv://{tmp_path}/ring")
    process = keep(member.process)
    keep(contextlib.ExitStack()).callback(process.kill)
    kv = keep(dynamokv.from_url(f"dynamokv://{tmp_path}/ring").start())
    process.send_signal(signal.SIGSTOP)
    os.waitpid(process.pid, os.WUNTRACED)
    threading.Timer(DELAY, process.kill).start()
    kv.get("k", consistency="all", timeout=30)
    assert cause_of(kv, "k") == ("start", [kv.address])


@pytest.mark.slow
def test_no_member_is_blamed_for_the_blocked_event_loop_of_a_caller(ring):
    [kv] = ring(1)

    async def read():
        asyncio.get_running_loop().call_soon(pass_time, 2 * DELAY)
        await kv.asyncio.get(key := os.urandom(4).hex(), consistency="all")
        return key

    # On a busy machine, the member may stall as well.
    until(lambda: cause_of(kv, asyncio.run(read())) == ("unknown", []), "no cause")


@pytest.mark.slow
def test_top_shows_what_has_used_up_a_rate_limit(ring):
    [kv] = ring(1, rate_limit=0.01)
    measure = look(kv)
    kv.put("k", 1)
    assert [it["key"] for it in measure()["writes"]] == ["k"]


@pytest.mark.slow
@pytest.mark.parametrize("is_client", [True, False])
def test_the_last_local_reads_of_a_process_that_closes_are_counted(ring, keep, is_client):
    [kv] = ring(1, shared=True)
    other = keep(dynamokv.connect([kv.address])) if is_client else ring(1, shared=True)[0]
    bucket, measure = other.bucket("b", max_stale=30), look(kv)
    make_local(bucket, "k")
    until(lambda: measure() and runtime_of(other).observer._taps, "sampling")
    other.explain("k")  # its answer follows the member's last request for a sample
    bucket.get("k")
    other.close()
    until(lambda: [it["key"] for it in measure()["reads"]] == ["k"], "the read")
