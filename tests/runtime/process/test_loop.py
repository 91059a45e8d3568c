"""A runtime's life: joining, or saying why not; closing, at any moment and more than once."""

from __future__ import annotations

import asyncio
import socket
import threading
from collections.abc import Sequence
from pathlib import Path

import pytest

import dynamokv
from dynamokv import limits
from dynamokv.config import ClientConfig, NodeConfig
from dynamokv.errors import (
    ClosedError,
    ClusterMismatch,
    DataDirLocked,
    JoinTimeout,
    StorageError,
)
from dynamokv.ports import Row, StorageEngine
from dynamokv.protocol.replica.identity import Identity
from dynamokv.records import keys as row_keys
from dynamokv.runtime.process import readiness
from dynamokv.runtime.process.loop import Runtime
from dynamokv.runtime.reports.metrics import node_metrics
from dynamokv.runtime.startup.client import open_client
from dynamokv.runtime.startup.member import open_node
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.memory import MemoryEngine
from dynamokv.transport.zeromq import ZeroMQTransport
from dynamokv.wire import messages as m
from tests.waiting import pass_time, threads_from_now, until_async

UNUSED = "127.0.0.1:1"


def put_request(name: bytes = b"key", budget_ms: int = 5000) -> m.PutRequest:
    return m.PutRequest(
        0, 0, budget_ms, 0, True, False, 0, [row_keys.name_of(b"", name)], [b"v"], []
    )


def submit(runtime: Runtime, request: m.PutRequest) -> asyncio.Future[m.Message]:
    future: asyncio.Future[m.Message] = runtime.loop.create_future()
    runtime.calls.submit(request, future)
    return future


@pytest.mark.asyncio
async def test_a_ring_of_one_serves_and_closes() -> None:
    runtime = await open_node(NodeConfig(), 20.0)
    reply = await submit(runtime, put_request())
    assert isinstance(reply, m.PutDone)
    await runtime.close()
    await runtime.close()
    assert runtime.closed


@pytest.mark.asyncio
async def test_after_the_close_requests_are_refused() -> None:
    runtime = await open_node(NodeConfig(), 20.0)
    await runtime.close()
    with pytest.raises(ClosedError):
        await submit(runtime, put_request())


@pytest.mark.asyncio
async def test_requests_under_way_are_told_of_the_close() -> None:
    runtime = await open_node(NodeConfig(), 20.0)
    futures = [submit(runtime, put_request(b"%d" % number)) for number in range(50)]
    await runtime.close()
    outcomes = await asyncio.gather(*futures, return_exceptions=True)
    assert {type(outcome) for outcome in outcomes} <= {ClosedError, m.PutDone}
    assert any(isinstance(outcome, ClosedError) for outcome in outcomes)


@pytest.mark.asyncio
async def test_calls_that_wait_for_their_turn_are_told_of_the_close() -> None:
    runtime = await open_node(NodeConfig(), 20.0)
    futures = [submit(runtime, put_request(b"%d" % number)) for number in range(500)]
    assert len(runtime.calls.queue) == 500 - limits.CALLS_AT_ONCE * 3 // 2
    closing = asyncio.ensure_future(runtime.close())
    outcomes = await asyncio.gather(*futures, return_exceptions=True)
    assert {type(outcome) for outcome in outcomes[2 * limits.CALLS_AT_ONCE :]} == {ClosedError}
    await closing
    assert len(runtime.calls.queue) == 0


@pytest.mark.asyncio
async def test_calls_go_on_when_those_before_them_are_given_up() -> None:
    runtime = await open_node(NodeConfig(), 20.0)
    given_up: list[asyncio.Future[m.Message]] = [
        runtime.loop.create_future() for _ in range(2 * limits.CALLS_AT_ONCE)
    ]
    tickets = [runtime.calls.submit(put_request(), future) for future in given_up]
    last = submit(runtime, put_request())
    for ticket in tickets:
        runtime.calls.forget(ticket)
    async with asyncio.timeout(20.0):
        assert isinstance(await last, m.PutDone)
    assert not any(future.done() for future in given_up)
    await runtime.close()


@pytest.mark.asyncio
async def test_a_call_that_waits_is_refused_in_time_though_nothing_else_happens(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "CALLS_AT_ONCE", 1)
    runtime = await open_node(NodeConfig(), 20.0)
    begun: list[int] = []
    monkeypatch.setattr(runtime.executor, "request", lambda ticket, _: begun.append(ticket))
    monkeypatch.setattr(runtime.calls._batcher, "_begin", runtime.executor.request)
    for name in (b"a", b"b"):  # the window, and the lane's own call
        submit(runtime, put_request(name))
    async with asyncio.timeout(20.0):
        reply = await submit(runtime, put_request(budget_ms=50))
    assert isinstance(reply, m.Failed)
    assert reply.code == m.FailedCode.OVERLOADED
    assert begun == [1, 2]
    await runtime.close()


@pytest.mark.slow
@pytest.mark.asyncio
async def test_nobody_to_join_is_said_with_the_seeds() -> None:
    config = NodeConfig(seeds=(UNUSED, "127.0.0.1:2"))
    with pytest.raises(
        JoinTimeout, match=r":1 \(no answer\), 127\.0\.0\.1:2 \(no answer\)"
    ) as caught:
        await open_node(config, 0.3)
    assert "0.3 s" in str(caught.value)
    assert f"lowest address, {UNUSED}, founds the ring" in str(caught.value)


@pytest.mark.slow
@pytest.mark.asyncio
async def test_a_member_binds_a_name_and_is_found_by_it(monkeypatch: pytest.MonkeyPatch) -> None:
    def here(host: str, *_: object, **__: object) -> list[tuple[object, ...]]:
        answers.wait(20.0)
        assert host == "b.test"
        return [(0, 0, 0, "", ("127.0.0.1", 0))]

    answers = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", here)
    config = NodeConfig(address="b.test:0", insecure=True, engine="memory")
    with pytest.raises(
        JoinTimeout, match=r"cannot listen at b\.test:0: the DNS look-up of its host did not"
    ):
        await open_node(config, 0.1)
    answers.set()
    member = await open_node(config, 20.0)
    client = await open_client(ClientConfig(nodes=(member.transport.address,)), 20.0)
    assert isinstance(await submit(client, put_request()), m.PutDone)
    await client.close()
    await member.close()


@pytest.mark.asyncio
@pytest.mark.slow
async def test_who_waits_says_so_once_and_never_after_it_gave_up(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def said(patience: float, timeout: float) -> list[str]:
        monkeypatch.setattr(readiness, "WARN_AFTER_SECONDS", patience)
        caplog.clear()
        with pytest.raises(JoinTimeout):
            await open_node(NodeConfig(seeds=(UNUSED, "127.0.0.1:2")), timeout)
        return [line for line in caplog.messages if "and waiting: " in line]

    (line,) = await said(patience=0.1, timeout=0.5)
    assert f"{UNUSED} (no answer)" in line
    asyncio.get_running_loop().call_later(0.1, pass_time, 0.4)  # a stall beyond both
    assert await said(patience=0.4, timeout=0.2) == []
    assert await said(patience=60.0, timeout=0.5) == [], "the one before has given up"


@pytest.mark.slow
@pytest.mark.asyncio
async def test_no_member_to_connect_to_is_said_with_the_nodes() -> None:
    with pytest.raises(JoinTimeout, match=r"127\.0\.0\.1:1"):
        await open_client(ClientConfig(nodes=(UNUSED,)), 0.3)


@pytest.mark.slow
@pytest.mark.asyncio
async def test_a_ring_of_another_name_refuses() -> None:
    runtime = await open_node(NodeConfig(cluster="ours"), 20.0)
    address = runtime.state.settings.address
    with pytest.raises(ClusterMismatch, match=r"'ours'.*'theirs'"):
        await open_node(NodeConfig(cluster="theirs", seeds=(address,)), 20.0)
    with pytest.raises(ClusterMismatch, match=r"'ours'.*'theirs'"):
        await open_client(ClientConfig(cluster="theirs", nodes=(address,)), 20.0)
    await runtime.close()


@pytest.mark.slow
@pytest.mark.asyncio
async def test_a_join_that_fails_leaves_nothing_open(tmp_path: Path) -> None:
    started_since = threads_from_now()
    for _ in range(3):
        with pytest.raises(JoinTimeout):
            await open_node(NodeConfig(seeds=(UNUSED,), data_dir=tmp_path), 0.05)
    LSMEngine(tmp_path).close()
    assert "dynamokv-commit" not in started_since()


@pytest.mark.slow
@pytest.mark.asyncio
async def test_a_join_that_is_given_up_leaves_nothing_open(tmp_path: Path) -> None:
    for rounds in (0, 1, 3, 10, 50):
        config = NodeConfig(seeds=(UNUSED,), data_dir=tmp_path)
        task = asyncio.create_task(open_node(config, 20.0))
        for _ in range(rounds):
            await asyncio.sleep(0)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task

        def free() -> bool:
            try:
                LSMEngine(tmp_path).close()
            except DataDirLocked:
                return False
            return True

        await until_async(free, f"the store is let go of, after {rounds} rounds")


class SlowEngine(MemoryEngine):
    """Takes its time to open, to write, or to close."""

    def __init__(self, opens: threading.Event, writes: threading.Event) -> None:
        super().__init__()
        opens.wait(20.0)
        self.writes = writes
        self.closed = False

    def apply(self, batch: Sequence[Row], *, sync: bool) -> None:
        self.writes.wait(20.0)
        super().apply(batch, sync=sync)

    def close(self) -> None:
        self.closed = True


@pytest.mark.asyncio
@pytest.mark.slow
async def test_a_store_that_opens_too_late_is_closed_again(tmp_path: Path) -> None:
    opens, writes = threading.Event(), threading.Event()
    made: list[SlowEngine] = []

    def engine(_: Path) -> StorageEngine:
        made.append(SlowEngine(opens, writes))
        return made[0]

    task = asyncio.create_task(open_node(NodeConfig(data_dir=tmp_path, engine=engine), 20.0))
    await asyncio.sleep(0)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    opens.set()
    await until_async(lambda: made and made[0].closed, "it is closed")


@pytest.mark.slow
@pytest.mark.asyncio
async def test_a_stuck_disk_does_not_hold_the_close(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    opens, writes = threading.Event(), threading.Event()
    opens.set()
    writes.set()
    made = SlowEngine(opens, writes)
    runtime = await open_node(NodeConfig(data_dir=tmp_path, engine=lambda _: made), 20.0)
    writes.clear()
    future = submit(runtime, put_request())
    await runtime.close()
    assert "in the background" in caplog.text
    with pytest.raises(ClosedError):
        await future
    assert not made.closed
    writes.set()
    await until_async(lambda: made.closed, "it is closed when the disk is back")


@pytest.mark.asyncio
async def test_a_clean_stop_is_written_down(tmp_path: Path) -> None:
    runtime = await open_node(NodeConfig(data_dir=tmp_path), 20.0)
    await submit(runtime, put_request())
    await runtime.close()
    engine = LSMEngine(tmp_path)
    row = engine.get(row_keys.IDENTITY_ROW)
    engine.close()
    assert row is not None
    identity = Identity.decode(row)
    assert identity.clean
    assert identity.actor == runtime.state.dots.actor


@pytest.mark.parametrize("error", [StorageError("broken"), ValueError("foreign")])
@pytest.mark.asyncio
async def test_a_store_that_does_not_open_is_said_so(tmp_path: Path, error: Exception) -> None:
    def engine(_: Path) -> StorageEngine:
        raise error

    with pytest.raises(type(error), match=str(error)):
        await open_node(NodeConfig(data_dir=tmp_path, engine=engine), 20.0)


@pytest.mark.slow
@pytest.mark.asyncio
async def test_a_loop_that_is_held_is_seen_to_be_late() -> None:
    runtime = await open_node(NodeConfig(), 20.0)
    never = threading.Event()
    late = runtime.background
    await until_async(lambda: never.wait(0.7) or late.loop_lag > 0.05, "the lag is seen")
    await until_async(lambda: late.loop_lag < 0.05, "the loop is punctual again")
    metrics = node_metrics(runtime, NodeConfig())
    assert metrics["loop_lag"] > 0.05, "an alert missed each block that ended before its scrape"
    await runtime.close()


@pytest.mark.asyncio
async def test_a_transport_error_is_not_silent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A bind that fails closes the store that was opened before it."""

    def fail(self: ZeroMQTransport, address: str) -> str:
        raise OSError("no sockets today")

    monkeypatch.setattr(ZeroMQTransport, "bind", fail)
    made = MemoryEngine()
    closed: list[int] = []
    monkeypatch.setattr(made, "close", lambda: closed.append(1))
    with pytest.raises(OSError, match="no sockets"):
        await open_node(NodeConfig(data_dir=tmp_path, engine=lambda _: made), 20.0)
    assert closed == [1]


@pytest.mark.slow
def test_a_member_logs_once_that_it_has_closed_and_a_client_does_not(caplog) -> None:
    caplog.set_level("INFO", "dynamokv")
    with dynamokv.join(partitions=8) as kv, dynamokv.connect(kv.address):
        expected = f"this member, {kv.address} (id {kv.node_id[:8]}), has closed"
    kv.close()
    assert [line for line in caplog.messages if "has closed" in line] == [expected]
