"""Member start-up: settings spelled differently than in the ring, and a cancelled start."""

from __future__ import annotations

import asyncio
import socket
import threading
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

import dynamokv
from dynamokv.config import NodeConfig
from dynamokv.records import keys as row_keys
from dynamokv.ring.record import RingRecord
from dynamokv.ring.record_codec import decode, encode
from dynamokv.runtime.process.member import MemberRuntime
from dynamokv.runtime.startup.member import open_node
from dynamokv.runtime.threads.blocking_jobs import in_thread
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.types import NodeId
from dynamokv.wire import codec
from tests.support.ports import free_addresses
from tests.waiting import until_async


def founded(directory: Path, change: Callable[[RingRecord], RingRecord]) -> str:
    """The address of a stopped member, whose ring was then written down in another spelling."""
    with dynamokv.join("127.0.0.1:0", data_dir=directory) as kv:
        kv.put("k", 1)
        address = kv.address
    engine = LSMEngine(directory)
    stored = engine.get(row_keys.TOPOLOGY_ROW)
    assert stored is not None
    topology = change(decode(codec.decode(stored)))
    engine.apply([(row_keys.TOPOLOGY_ROW, codec.encode(encode(topology)))], sync=True)
    engine.close()
    return address


def in_capitals(topology: RingRecord) -> RingRecord:
    (member,) = topology.members
    port = member.address.rpartition(":")[2]
    return replace(topology, members=(replace(member, address=f"LocalHost.:{port}"),))


@pytest.mark.slow
def test_an_address_in_another_spelling_is_no_other_place(tmp_path: Path) -> None:
    """It took itself for a second process with the same identity, and stopped."""
    address = founded(tmp_path, in_capitals)
    with dynamokv.join(address, data_dir=tmp_path) as kv:
        assert kv.address == f"LocalHost.:{address.rpartition(':')[2]}"
        assert kv.get("k") == 1


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("name", ["dynamokv", "dynamokv\n", '"dynamokv"'])
def test_a_name_with_a_line_end_is_the_same(tmp_path: Path, name: str) -> None:
    address = founded(tmp_path, lambda topology: replace(topology, cluster="dynamokv\n"))
    with (
        dynamokv.join(address, data_dir=tmp_path, cluster=name) as kv,
        dynamokv.connect([address], cluster=name) as client,
    ):
        assert kv.get("k") == client.get("k") == 1


def test_a_seed_by_the_name_of_this_machine(tmp_path: Path) -> None:
    """Known by a number, it did not take itself for the one that founds, and waited for ever."""
    name = socket.gethostname()
    if socket.gethostbyname(name) != "127.0.0.1":
        pytest.skip("the name of this machine stands for another address than 127.0.0.1")
    (address,) = free_addresses(1)
    seed = f"{name.upper()}:{address.rpartition(':')[2]}"
    with dynamokv.join(address, seeds=[seed]) as kv, dynamokv.connect([seed]) as client:
        kv.put("k", 1)
        assert client.get("k") == 1


@pytest.mark.asyncio
async def test_a_result_that_a_cancelled_task_did_not_take_is_disposed_of() -> None:
    disposed: list[str] = []
    task = asyncio.create_task(in_thread("opening", lambda: "store", disposed.append))
    await asyncio.sleep(0)
    for thread in threading.enumerate():
        if thread.name == "opening":
            # The event loop is blocked meanwhile, so that the result waits in its queue.
            thread.join()
    asyncio.get_running_loop().call_soon(task.cancel)
    with pytest.raises(asyncio.CancelledError):
        await task
    await until_async(lambda: disposed, "it is disposed of")
    assert disposed == ["store"]


@pytest.mark.slow
@pytest.mark.asyncio
async def test_a_join_that_copies_no_rows_makes_progress_too() -> None:
    first = await open_node(NodeConfig(partitions=8), 20.0)
    seen: dict[object, None] = {}

    async def watch(member: MemberRuntime, timeout: float) -> None:
        scheduler = member.core.anti_entropy
        on_equal = scheduler.on_equal

        def noting(peer: NodeId, partition: int) -> bool:
            if not member.state.ring.owns_data:
                seen[member.progress()] = None
            return on_equal(peer, partition)

        scheduler.on_equal = noting
        await member.start(timeout)

    config = NodeConfig(partitions=8, seeds=(first.address,))
    second = await open_node(config, 20.0, start=watch)
    await second.close()
    await first.close()
    assert len(seen) >= 8
