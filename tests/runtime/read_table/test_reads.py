"""Reads of real members and workers are answered from the table, in the calling thread."""

import asyncio
import errno
import gc
import os
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from types import SimpleNamespace

import pytest

import dynamokv
from dynamokv.api.atomic.calls import content_here
from dynamokv.api.plumbing.sessions.connection import HITS_IN_A_ROW, QUIET_STREAKS_MAX
from dynamokv.runtime.read_table import files
from dynamokv.runtime.read_table.table import shown_clock
from dynamokv.runtime.shared import table_link
from dynamokv.runtime.shared.unix_stream import UnixStream
from tests.api.shared_workers import sharing
from tests.support import needs
from tests.support.handles import runtime_of, scope_of, session_of
from tests.support.lines import held
from tests.support.small_rings import small_environment
from tests.waiting import until, until_async

pytestmark = needs.linux

TERM = {"read_lease": 20.0, "request_timeout": 40.0, "durability": "os"}
"""Leases that outlast any pause of a busy machine."""


def start(folder, **settings):
    return dynamokv.join(shared=True, data_dir=folder, **TERM | settings)


def attach(folder):
    return dynamokv.join(shared="attach", data_dir=folder)


def lease(member):
    """Let a member that is alone open its table now, as it would after many reads."""
    holder = member.core.read_leases.holder
    holder.on_miss(1000)
    holder.due = 0
    member.executor.perform(holder.tick(member.state.clock.monotonic()))


def running(kv):
    """The member that this handle runs."""
    runtime = runtime_of(kv)
    return runtime.host.member if hasattr(runtime, "host") else runtime


def leased(kv):
    session_of(kv).thread.call(lease, running(kv))
    return kv


def is_local(kv, bucket, key):
    """Whether a read of this key, after one more, needs no request."""
    bucket.get(key)
    table = runtime_of(kv).table
    return table is not None and table.get(scope_of(bucket).name(key)) is not None


def warm(kv, bucket, *keys):
    until(lambda: all([is_local(kv, bucket, key) for key in keys]), "the table has the keys")  # noqa: C419


def held_files():
    """This process's descriptors and mappings of tables and stamps."""
    links = [os.path.realpath(path) for path in Path("/proc/self/fd").iterdir()]
    lines = links + Path("/proc/self/maps").read_text().splitlines()
    return [line for line in lines if "dynamokv-table" in line or files.STAMP in line]


@pytest.fixture(scope="module")
def handles(tmp_path_factory):
    folder = tmp_path_factory.mktemp("ring")
    with start(folder) as host, attach(folder) as worker, dynamokv.join(**TERM) as plain:
        yield {"host": leased(host), "worker": worker, "plain": leased(plain)}


@pytest.fixture(params=["host", "worker", "plain"])
def kv(request, handles):
    return handles[request.param]


@pytest.fixture
def member(kv, handles):
    """The handle whose loop runs the member of ``kv``."""
    return handles["host"] if kv is handles["worker"] else kv


def test_all_reads_are_answered_while_the_member_stands_still(kv, member):
    plain, atomic, sets = kv.bucket("all"), kv.atomic("all"), kv.sets("sets")
    receipt, version = plain.put("key", [1]), atomic.put("key", [2], ttl=1000)
    sets.add("key", 3)
    cached = kv.cached(name="all")(lambda number: [number])
    for bucket in (plain, atomic, sets):
        warm(kv, bucket, "key", "none")
    assert cached(4) == cached(4) == [4]
    asked = plain.read("key", consistency="all")

    async def in_a_task():
        return await plain.asyncio.get("key"), (await atomic.asyncio.read("key")).value

    with held(member):
        for bucket, value in ((plain, [1]), (atomic, [2])):
            assert bucket.get("key") == bucket.read("key").value == value
            assert bucket.get("key") is not bucket.get("key")
            assert (bucket.get("none", 5), "key" in bucket, "none" in bucket) == (5, True, False)
            assert [*bucket.batch_get(["none", "key"], 5).items()] == [("none", 5), ("key", value)]
        assert plain.get("key", consistency="one") == [1]
        assert plain.read("key").context == asked.context
        assert plain.read("key").receipt.replicas == receipt.replicas
        assert atomic.read("key").version == version
        assert 0 < atomic.read("key").ttl <= 1000
        assert (sets.get("key"), cached(4)) == ({3}, [4])
        assert asyncio.run(in_a_task()) == ([1], [2])


@pytest.mark.parametrize("kind", ["bucket", "atomic"])
def test_a_read_sees_each_finished_write(kv, member, kind):
    reader, writer = getattr(kv, kind)("writes"), getattr(member, kind)("writes")
    for number in range(5):
        warm(kv, reader, "key")
        writer.put("key", number)
        assert reader.get("key") == number


@pytest.mark.parametrize("kind", ["bucket", "atomic"])
def test_a_batch_asks_only_for_what_the_table_lacks(kv, member, kind):
    bucket = getattr(kv, kind)(f"batch-{id(kv)}")
    bucket.batch_put({"a": 1, "b": 2, "c": 3})
    warm(kv, bucket, "b")
    leases = running(member).core.read_leases.local
    before = leases.own_reads + sum(leases.misses.values())
    found = bucket.batch_get(["a", "b", "", "c"], partial=True)
    assert [*found.items()] == [("a", 1), ("b", 2), ("c", 3)]
    assert isinstance(found.errors[""], dynamokv.InvalidKey)
    assert leases.own_reads + sum(leases.misses.values()) == before + 2


def test_a_read_at_all_does_not_use_the_table(kv, member):
    warm(kv, kv, "level")
    table = running(member).member_table.table
    before = table.hits
    kv.get("level", consistency="all"), kv.batch_get(["level"], consistency="all")
    assert table.hits == before
    kv.get("level")
    assert table.hits == before + 1


@pytest.mark.parametrize("kind", ["bucket", "atomic"])
def test_a_hit_checks_its_arguments(kv, kind):
    bucket = getattr(kv, kind)("arguments")
    warm(kv, bucket, "key")
    for call in (
        lambda: bucket.get("key", timeout=-1),
        lambda: bucket.batch_get(["key"], timeout=0),
    ):
        with pytest.raises(dynamokv.UsageError, match="timeout"):
            call()


def test_an_expired_atomic_copy_is_a_miss(handles):
    class Later:
        wall_ms = staticmethod(lambda: 1 << 60)

    kv = handles["worker"]
    bucket = kv.atomic("expiry")
    bucket.put("key", 1, ttl=1000)
    warm(kv, bucket, "key")
    scope, name = scope_of(bucket), scope_of(bucket).name("key")
    assert content_here(session_of(kv), scope, name)
    assert content_here(session_of(kv), scope._replace(clock=Later), name) is None


@pytest.mark.parametrize("shared", [True, False])
def test_a_loop_of_hits_lets_other_tasks_run(tmp_path, shared):
    async def main():
        async with dynamokv.AsyncNode(shared=shared, data_dir=tmp_path, **TERM) as kv:
            runtime = runtime_of(kv)
            lease(running(kv))
            await until_async(lambda: runtime.table, "it has the table")
            bucket, loop = kv.atomic("a"), asyncio.get_running_loop()
            for read in (kv.get, kv.read, bucket.get, lambda key: bucket.batch_get([key])):
                await read("key")
                ticket, others = runtime.calls.last_ticket, []
                loop.call_soon(others.append, 1)
                for _ in range(HITS_IN_A_ROW):
                    await read("key")
                assert (others, runtime.calls.last_ticket) == ([1], ticket)

    asyncio.run(main())


@pytest.mark.slow
@pytest.mark.asyncio
async def test_a_task_reads_a_settled_key_from_the_store_without_a_request(tmp_path):
    async with await dynamokv.join_async(data_dir=tmp_path, **TERM) as kv:
        runtime, values = runtime_of(kv), {str(it): it for it in range(100)}
        await kv.batch_put(values)
        lease(runtime)
        copies = runtime.state.leases.copies
        rows = [runtime.state.ring.locate(scope_of(kv).name(key))[0] for key in values]
        await until_async(lambda: all(it in copies.settled for it in rows), "all are settled")

        ticket = runtime.calls.last_ticket
        assert (await kv.get("7"), runtime.calls.last_ticket) == (7, ticket)
        assert kv.status()["local_reads"]["hits"] == 1

        assert await kv.batch_get(map(str, range(10, 11 + HITS_IN_A_ROW)))
        assert runtime.calls.last_ticket > ticket

        kv.limit_rate("0.001/s")
        await kv.get("98")
        with pytest.raises(dynamokv.RateLimited):
            await kv.get("99")


@pytest.mark.slow
@pytest.mark.asyncio
async def test_a_task_gets_a_typed_error_whatever_the_engine_raises(monkeypatch):
    def fail(key):
        raise KeyError(key)

    async with await dynamokv.join_async(**TERM) as kv:
        lease(runtime := runtime_of(kv))
        row = runtime.state.ring.locate(scope_of(kv).name("key"))[0]
        await until_async(lambda: row in runtime.state.leases.copies.settled, "it is settled")
        with monkeypatch.context() as patch:
            patch.setattr(runtime.committer, "cached", fail)
            patch.setattr(runtime.committer, "visible", fail)
            with pytest.raises(dynamokv.Unavailable):
                await kv.get("key")


@pytest.mark.slow
def test_rate_limits_hold(tmp_path):
    with start(tmp_path) as host, attach(tmp_path) as worker:
        for kv in (leased(host), worker):
            warm(kv, kv.bucket("limited"), "key")
        worker.limit_rate("0.001/s", bucket="limited")
        worker.bucket("limited").get("key")
        for kv in (worker, host):
            with pytest.raises(dynamokv.RateLimited):
                kv.bucket("limited").get("key")
        worker.limit_rate(None, bucket="limited")
        warm(worker, worker.bucket("limited"), "key")


@pytest.mark.slow
@needs.proc
def test_closed_handles_raise_and_keep_nothing(tmp_path):
    gc.collect()
    before = held_files()
    with start(tmp_path) as host, attach(tmp_path) as worker:
        for kv in (leased(host), worker):
            warm(kv, kv, "key")
        reader = runtime_of(worker).table
        assert len(held_files()) > len(before)
    assert reader.get(scope_of(worker).name("key")) is None
    del reader
    until(lambda: len(held_files()) <= len(before), "no file of the table is left")
    for kv in (host, worker):
        for bucket in (kv, kv.atomic("a")):
            with pytest.raises(dynamokv.ClosedError):
                bucket.get("key")


def refuse(*_):
    raise OSError(errno.ENOSYS, "not here")


@pytest.mark.parametrize("lack", ["memfd", "clock", "files"])
def test_without_the_table_a_worker_asks_the_member(tmp_path, monkeypatch, caplog, lack):
    greetings = []
    on_greeting = table_link.TableLink._on_greeting
    monkeypatch.setattr(
        table_link.TableLink, "_on_greeting", lambda *given: greetings.append(on_greeting(*given))
    )
    if lack == "memfd":
        monkeypatch.setattr(files.libc, "memfd_create", refuse)
    elif lack == "clock":
        monkeypatch.setattr(table_link, "monotonic", lambda: time.monotonic() - 1000)
    else:
        monkeypatch.setattr(UnixStream, "send_with_files", refuse)
    with start(tmp_path) as kv:
        until(lambda: greetings, "the member has greeted")
        leased(kv).put("key", 1)
        assert [kv.get("key") for _ in range(3)] == [1] * 3
        assert runtime_of(kv).table is None
        assert running(kv).member_table.table.hits >= 2
    assert ("ask the member" in caplog.text) == (lack == "memfd")


def test_workers_read_the_table_with_a_python_that_lacks_memfd_create(tmp_path, monkeypatch):
    """With conda's builds, each read went to the member, and took forty times as long."""
    monkeypatch.delattr(os, "memfd_create", raising=False)
    with start(tmp_path) as host, attach(tmp_path) as worker:
        leased(host).put("key", 1)
        warm(worker, worker, "key")
        host.put("key", 2)
        assert worker.get("key") == 2


def test_a_member_without_memory_for_the_table_says_so(monkeypatch):
    monkeypatch.setattr(files, "private_table", refuse)
    with dynamokv.join() as kv:
        assert kv.get("key") is None
        assert "read_table_bytes" in kv.status()["read_leases"]["why_not"]


@pytest.mark.slow
def test_a_worker_that_reads_a_half_written_clock_asks_again(tmp_path, monkeypatch):
    torn = [0.0]
    monkeypatch.setattr(
        table_link, "shown_clock", lambda memory: torn.pop() if torn else shown_clock(memory)
    )
    with start(tmp_path) as kv:
        until(lambda: runtime_of(kv).table, "it has the table")
    assert torn == []


def test_a_run_that_finds_no_stamp_after_a_kill_waits_for_the_longest_term(tmp_path, monkeypatch):
    waits = []

    async def sleep(seconds):
        waits.append(seconds)

    async def run(**options):
        table = files.MemberReadTable()
        await table.open(
            dynamokv.NodeConfig(shared=True, data_dir=tmp_path, read_lease=0), 1 << 20, **options
        )
        table.close()

    monkeypatch.setattr(files, "asyncio", SimpleNamespace(sleep=sleep))
    asyncio.run(run(follows_kill=False))
    asyncio.run(run(follows_kill=True))
    assert waits == []
    (tmp_path / files.STAMP).unlink()
    asyncio.run(run(follows_kill=True))
    assert waits == [1.5]


IN_A_PROCESS = "__import__('tests.runtime.read_table.test_reads', fromlist=['_'])"


@pytest.mark.slow
@pytest.mark.parametrize("shared", [True, False])
def test_the_table_of_a_killed_member_is_read_until_the_next_run_starts(tmp_path, shared):
    with ExitStack() as stack:
        [first] = stack.enter_context(sharing(1, data_dir=str(tmp_path), **TERM))
        first.ask(f"{IN_A_PROCESS}.leased(kv) and None")
        worker = stack.enter_context(attach(tmp_path))
        bucket = worker.atomic("a")
        bucket.put("key", "old")
        warm(worker, bucket, "key")
        table, name = runtime_of(worker).table, scope_of(bucket).name("key")
        # The worker's loop notices nothing, and the next process has never had the table.
        with held(worker):
            first.kill()
            assert bucket.get("key") == "old"
            second = stack.enter_context(dynamokv.join(shared=shared, data_dir=tmp_path, **TERM))
            assert table.get(name) is None
            second.atomic("a").put("key", "new")
        if shared:
            leased(second)
            assert bucket.get("key") == "new"
            warm(worker, bucket, "key")


FORK = """
import os, sys
import dynamokv
from tests.runtime.read_table.test_reads import TERM, held_files, leased, warm

shared = sys.argv[2] == "True"
with dynamokv.join(shared=shared, data_dir=sys.argv[1], **TERM) as kv:
    leased(kv).put("key", 1)
    warm(kv, kv, "key")
    if (child := os.fork()) == 0:
        assert held_files() == []
        if shared:
            warm(kv, kv, "key")  # the handle connects again, and gets the table anew
            kv.close()
            os._exit(0)
        try:
            kv.get("key")
        except dynamokv.ForkedError:
            kv.close()
            os._exit(0)
        os._exit(1)
    assert os.waitpid(child, 0)[1] == 0
    assert kv._session.copy_of(kv._scope.name("key"))
"""


@needs.proc
@pytest.mark.slow
@pytest.mark.parametrize("shared", [True, False])
def test_a_forked_child_leaves_the_table_to_its_parent(tmp_path, shared):
    command = [sys.executable, "-c", FORK, str(tmp_path), str(shared)]
    done = subprocess.run(command, env=small_environment(), capture_output=True, timeout=60)
    assert done.returncode == 0, done.stderr.decode()


@pytest.mark.asyncio
@pytest.mark.parametrize(("frames", "runs"), [(1, 1), (0, QUIET_STREAKS_MAX)])
async def test_many_tasks_share_the_local_reads_of_a_round(tmp_path, frames, runs):
    """Also without frames from peers, all tasks but one used to yield for each read."""

    async def read():
        for _ in range(2 * HITS_IN_A_ROW):
            assert await kv.get("key") == 1
            rounds[-1] += 1

    async with await dynamokv.join_async(data_dir=tmp_path, **TERM) as kv:
        runtime, rounds, tasks = runtime_of(kv), [0], 2 * QUIET_STREAKS_MAX
        await kv.put("key", 1)
        lease(runtime)
        row = runtime.state.ring.locate(scope_of(kv).name("key"))[0]
        await until_async(lambda: row in runtime.state.leases.copies.settled, "it is settled")

        ticket = runtime.calls.last_ticket
        readers = asyncio.gather(*(read() for _ in range(tasks)))
        while not readers.done():
            rounds.append(0)
            runtime.executor.frames_received += frames
            await asyncio.sleep(0)
        await readers
        assert (runs - 1) * HITS_IN_A_ROW < max(rounds) <= (runs + 1) * HITS_IN_A_ROW + tasks
        assert runtime.calls.last_ticket == ticket, "a read beyond the share is no request"
