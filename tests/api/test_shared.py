"""Several processes of one host share a member, also under web servers and Celery."""

from __future__ import annotations

import asyncio
import gc
import inspect
import multiprocessing
import os
import runpy
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

import httpx2
import pytest

import dynamokv
from dynamokv import ConfigError, NodeConfig
from dynamokv.runtime.shared.directory import SOCKET, SharedDirectory
from tests.api.shared_workers import Worker, runner, sharing, sockets_of
from tests.support.handles import session_of
from tests.support.ports import free_addresses
from tests.support.small_rings import small_environment
from tests.waiting import until

TAKEOVER_SECONDS = 5.0
"""Far above what it takes, for busy machines. The benchmark measures it."""


@pytest.mark.slow
def test_processes_with_one_directory_are_one_member(tmp_path: Path) -> None:
    with sharing(3, data_dir=str(tmp_path)) as workers:
        first, second, third = workers
        first.ask("kv.put('key', 'value') and None")
        assert second.ask("kv.get('key')") == "value"
        assert [worker.ask("kv.atomic('hits').incr('all')") for worker in workers] == [1, 2, 3]
        assert third.ask("list(kv.keys())") == ["key"]
        told = "[kv.node_id, kv.address, len(kv.status()['members']), kv.metrics()['node_id']]"
        assert second.ask(told) == third.ask(told)
        assert second.ask("len(kv.ring()['owned'])") == 1
        runner(workers)


@pytest.mark.slow
def test_another_process_takes_over_from_one_that_was_killed(tmp_path: Path) -> None:
    """Under the same identity, and without losing a call that was under way."""
    with sharing(3, data_dir=str(tmp_path)) as workers:
        identity = workers[0].ask("kv.node_id")
        for number in range(2):
            running = runner(workers)
            workers.remove(running)
            for at, worker in enumerate(workers):
                worker.begin(
                    f"[kv.put('key {number} {at}', n, timeout=30) and n for n in range(300)][-1]"
                )
            running.kill()
            assert [worker.answer() for worker in workers] == [299] * len(workers)
            assert runner(workers).ask("kv.node_id") == identity
        assert workers[0].ask("[kv.get(f'key {n} 0') for n in range(2)]") == [299, 299]


@pytest.mark.slow
def test_a_process_that_stops_hands_over_first(tmp_path: Path) -> None:
    with sharing(2, data_dir=str(tmp_path)) as workers:
        running = runner(workers)
        workers.remove(running)
        workers[0].begin("[kv.atomic('n').incr('n') for n in range(500)][-1]")
        running.stop()
        assert workers[0].answer() == 500
        assert workers[0].ask("runs()")


@pytest.mark.slow
def test_without_a_directory_they_share_an_address() -> None:
    """The data outlives each process, and not the last one."""
    [address] = free_addresses(1)
    with sharing(2, address=address) as workers:
        running = runner(workers)
        workers.remove(running)
        running.ask("kv.put('key', 1) and None")
        running.kill()
        assert workers[0].ask("[kv.get('key'), kv.address]") == [1, address]
    with sharing(1, address=address) as [alone]:
        assert alone.ask("kv.get('key')") is None


def test_without_both_it_says_what_is_missing() -> None:
    with pytest.raises(ConfigError, match="needs a data_dir, or an address with a fixed port"):
        dynamokv.join(shared=True)


@pytest.mark.slow
def test_a_long_path_has_a_short_socket(tmp_path: Path) -> None:
    folder = tmp_path / ("x" * 60) / ("y" * 60)
    with sharing(2, data_dir=str(folder)) as [first, second]:
        first.ask("kv.put('key', 1) and None")
        assert second.ask("kv.get('key')") == 1


@pytest.mark.parametrize(("system", "most"), [("linux", 107), ("darwin", 103), ("freebsd14", 103)])
def test_a_socket_path_is_within_the_limit_of_its_system(
    monkeypatch: pytest.MonkeyPatch, system: str, most: int
) -> None:
    """Directories of 92 to 95 bytes could not be opened on macOS."""
    with monkeypatch.context() as patched:
        patched.setattr(sys, "platform", system)
        directory_there = runpy.run_path(inspect.getfile(SharedDirectory))["SharedDirectory"]
    for length in range(100, 110):
        folder = "/absent".ljust(length - len(f"/{SOCKET}"), "x")
        found = directory_there(NodeConfig(data_dir=Path(folder), shared="attach"))
        assert (found.socket.name == SOCKET) == (length <= most)
        assert max(len(bytes(found.socket)), len(bytes(found.direct_socket))) <= most


def test_the_socket_is_closed_to_other_users(tmp_path: Path) -> None:
    with dynamokv.join(shared=True, data_dir=tmp_path, secret=dynamokv.new_secret()) as kv:
        assert sockets_of(tmp_path)[0].stat().st_mode & 0o777 == 0o600
        kv.put("key", 1)
        assert kv.status()["encrypted"]
    assert not sockets_of(tmp_path)[0].exists()


@pytest.mark.slow
def test_a_member_that_is_not_shared_keeps_its_directory(tmp_path: Path) -> None:
    with (
        dynamokv.join(data_dir=tmp_path),
        pytest.raises(dynamokv.JoinTimeout, match="no process runs the shared member"),
    ):
        dynamokv.join(shared=True, data_dir=tmp_path, timeout=1)
    with dynamokv.join(shared=True, data_dir=tmp_path) as kv:
        kv.put("key", 1)
    with dynamokv.join(data_dir=tmp_path) as kv:
        assert kv.get("key") == 1


def test_settings_have_to_be_those_of_the_ring(tmp_path: Path) -> None:
    with (
        dynamokv.join(shared=True, data_dir=tmp_path, cluster="shop"),
        pytest.raises(dynamokv.ClusterMismatch, match="cluster is 'shop'"),
    ):
        dynamokv.join(shared=True, data_dir=tmp_path, cluster="blog")


def threads_in_child(kv: dynamokv.Node, end: Connection) -> None:
    with ThreadPoolExecutor(4) as pool:
        end.send(list(pool.map(kv.get, ["key"] * 8)))
    kv.close()
    try:
        kv.get("key")
    except dynamokv.ClosedError:
        end.send("closed")


@pytest.mark.slow
def test_threads_of_a_forked_child_open_it_once(tmp_path: Path) -> None:
    with dynamokv.join(shared=True, data_dir=tmp_path) as kv:
        kv.put("key", 1)
        here, there = multiprocessing.Pipe()
        context = multiprocessing.get_context("fork")
        child = context.Process(target=threads_in_child, args=(kv, there))
        child.start()
        assert here.recv() == [1] * 8
        assert here.recv() == "closed"
        child.join(20)
        assert child.exitcode == 0


def test_rate_limits_are_those_of_the_member(tmp_path: Path) -> None:
    with dynamokv.join(shared=True, data_dir=tmp_path) as kv:
        kv.limit_rate("1/s", bucket="carts")
        carts = kv.bucket("carts")

        def refused() -> bool:
            try:
                carts.put("key", 1)
            except dynamokv.RateLimited:
                return True
            return False

        until(refused, "the limit holds")
        kv.put("key", 1)


@pytest.mark.slow
def test_a_changed_rate_limit_survives_a_takeover(tmp_path: Path) -> None:
    with dynamokv.join(shared=True, data_dir=tmp_path) as first:
        second = dynamokv.join(shared=True, data_dir=tmp_path)
        second.limit_rate("1/s", bucket="carts")
        first.close()
        with second:
            carts = second.bucket("carts")
            until(lambda: carts.batch_get(["ada", "bob"], partial=True).errors, "the limit holds")


async def asynchronous(folder: Path) -> tuple[Any, ...]:
    async with dynamokv.AsyncNode(shared=True, data_dir=folder) as kv:
        await kv.put("key", 1)
        async with dynamokv.AsyncNode(shared=True, data_dir=folder) as other:
            found = await other.get("key")
            return found, other.status()["node_id"] == kv.node_id, other.metrics()["node_id"]


def test_the_asyncio_api_has_the_same(tmp_path: Path) -> None:
    found, is_same, node_id = asyncio.run(asynchronous(tmp_path))
    assert (found, is_same, len(node_id)) == (1, True, 32)


def use(kv: dynamokv.Node, end: Connection) -> None:
    """In a forked child: the handle of the parent goes on."""
    kv.put("child", os.getpid())
    end.send(kv.get("parent"))
    end.recv()
    end.send(kv.get("parent"))
    kv.close()


@pytest.mark.slow
def test_a_handle_goes_on_in_a_forked_child(tmp_path: Path) -> None:
    """``gunicorn --preload`` imports the application before it forks its workers."""
    with dynamokv.join(shared=True, data_dir=tmp_path) as kv:
        kv.put("parent", 1)
        here, there = multiprocessing.Pipe()
        child = multiprocessing.get_context("fork").Process(target=use, args=(kv, there))
        child.start()
        assert here.recv() == 1
        assert kv.get("child") == child.pid
        kv.put("parent", 2)
        here.send(None)
        assert here.recv() == 2
        child.join(20)
        assert child.exitcode == 0


@pytest.mark.slow
def test_a_new_process_joins_while_others_come_and_go(tmp_path: Path) -> None:
    settings = {"durability": "os", "data_dir": str(tmp_path)}
    with sharing(2, **settings) as workers:
        for _ in range(3):
            workers.append(Worker(settings).ready())
            workers.pop(0).stop()
            assert workers[0].ask("kv.atomic('turns').incr('n')") > 0
        assert workers[0].ask("kv.atomic('turns').get('n')") == 3
        for worker in workers:
            worker.stop()


async def used(folder: Path, **settings: Any) -> dynamokv.AsyncNode:
    kv = await dynamokv.join_async(data_dir=folder, timeout=10, **settings)
    await kv.put("key", await kv.get("key", default=0) + 1)
    return kv


def test_a_loop_that_ended_early_gives_the_member_back(tmp_path: Path) -> None:
    kv = asyncio.run(used(tmp_path, shared=True))
    asyncio.run(kv.aclose())
    with dynamokv.join(shared=True, data_dir=tmp_path, timeout=10) as again:
        assert again.get("key") == 1


def test_a_handle_that_is_dropped_gives_the_place_back(tmp_path: Path) -> None:
    place = SharedDirectory(NodeConfig(data_dir=tmp_path))
    other = SharedDirectory(NodeConfig(data_dir=tmp_path))
    assert place.take()
    assert not other.take()
    del place
    gc.collect()
    assert other.take()
    other.leave()


@pytest.mark.parametrize("shared", [True, False])
def test_a_start_that_is_cancelled_at_its_end_leaves_nothing_open(
    tmp_path: Path, shared: bool
) -> None:
    async def cancelled() -> None:
        node = dynamokv.AsyncNode(data_dir=tmp_path, shared=shared)
        opener = session_of(node)._open_runtime

        async def opened(hooks: Any) -> Any:
            runtime = await opener(hooks)
            asyncio.get_running_loop().call_soon(task.cancel)  # a timer of the same round
            return runtime

        session_of(node)._open_runtime = opened
        task = asyncio.create_task(node.start())
        with pytest.raises(asyncio.CancelledError):
            await task

    asyncio.run(cancelled())
    with dynamokv.join(data_dir=tmp_path):
        pass


@pytest.mark.slow
def test_a_socket_that_cannot_be_made_is_tried_again(tmp_path: Path) -> None:
    first = dynamokv.join(shared=True, data_dir=tmp_path)
    with dynamokv.join(shared=True, data_dir=tmp_path) as second:
        first.close()
        second.put("key", 1)
    taken = sockets_of(tmp_path)[0]
    taken.mkdir()
    with pytest.raises(dynamokv.StorageError, match=r"cannot be used as a socket.*file system"):
        dynamokv.join(shared=True, data_dir=tmp_path)
    taken.rmdir()
    with dynamokv.join(shared=True, data_dir=tmp_path) as again:
        assert again.get("key") == 1


WEB = """
import os
import dynamokv

kv = dynamokv.join(shared=True, data_dir="ring", durability="os")

def app(environ, start):
    hits = kv.atomic("hits").incr("all")
    start("200 OK", [])
    return [f"{os.getpid()} {hits}".encode()]
"""

LIFESPAN = """
import os
from starlette.applications import Starlette
from starlette.responses import PlainTextResponse
from starlette.routing import Route
from dynamokv.contrib.asgi import lifespan

async def hit(request):
    hits = await request.app.state.kv.atomic("hits").incr("all")
    return PlainTextResponse(f"{os.getpid()} {hits}")

member = lifespan(shared=True, data_dir="ring", durability="os")
app = Starlette(routes=[Route("/", hit)], lifespan=member)
"""

TASKS = """
import os, sys
import celery
import dynamokv

kv = dynamokv.join(shared=True, data_dir="ring", durability="os")
app = celery.Celery("tasks", broker="filesystem://", backend="file://" + os.path.abspath("results"))
app.conf.broker_transport_options = {"data_folder_in": "queue", "data_folder_out": "queue"}

@app.task
def hit():
    return os.getpid(), kv.atomic("hits").incr("all")

if __name__ == "__main__":
    begun = [hit.delay() for _ in range(20)]
    print(sorted(one.get(timeout=30)[1] for one in begun) == list(range(1, 21)))
"""


ALONE = """
import dynamokv

kv = dynamokv.join()

def app(environ, start):
    start("200 OK", [])
    return [b"here"]
"""


def start(folder: Path, *command: str) -> subprocess.Popen[bytes]:
    return subprocess.Popen(
        [sys.executable, "-W", "ignore", "-m", *command],
        cwd=folder,
        env=small_environment(),
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("source", "command"),
    [
        (WEB, "gunicorn web:app --workers=3 --bind={host}:{port}"),
        (WEB, "gunicorn web:app --workers=3 --bind={host}:{port} --preload"),
        (LIFESPAN, "uvicorn web:app --workers=2 --host={host} --port={port}"),
        (LIFESPAN, "uvicorn web:app --reload --host={host} --port={port}"),
    ],
)
def test_web_servers(tmp_path: Path, source: str, command: str) -> None:
    application = tmp_path / "web.py"
    application.write_text(source)
    [address] = free_addresses(1)
    host, port = address.split(":")
    with start(tmp_path, *command.format(host=host, port=port).split()) as server:
        try:
            found: list[tuple[str, int]] = []

            def answered() -> bool:
                try:
                    # A request that timed out would still be counted.
                    pid, _, hits = httpx2.get(f"http://{address}", timeout=30).text.partition(" ")
                except httpx2.HTTPError:
                    return False
                found.append((pid, int(hits)))
                return True

            until(answered, "it serves")
            application.write_text(source + "# changed\n")  # a server that reloads starts again
            until(lambda: answered() and found[-1][0] != found[0][0], "another process answers")
            assert [hits for _, hits in found] == list(range(1, len(found) + 1))
        finally:
            server.terminate()


@pytest.mark.slow
def test_celery(tmp_path: Path) -> None:
    (tmp_path / "tasks.py").write_text(TASKS)
    for name in ("queue", "results"):
        (tmp_path / name).mkdir()
    with start(tmp_path, "celery", "-A", "tasks", "worker", "-c", "2", "-P", "prefork") as worker:
        try:
            done = subprocess.run(
                [sys.executable, "tasks.py"],
                cwd=tmp_path,
                env=small_environment(),
                capture_output=True,
                text=True,
                timeout=50,
                check=False,
            )
            assert done.stdout == "True\n", done.stderr
        finally:
            worker.terminate()


@pytest.mark.slow
def test_a_server_whose_processes_do_not_share_does_not_start(tmp_path: Path) -> None:
    (tmp_path / "web.py").write_text(ALONE)
    [address] = free_addresses(1)
    command = [sys.executable, "-W", "ignore", "-m", "gunicorn", "web:app", "--workers=2"]
    log = tmp_path / "log"
    with (
        log.open("wb") as opened,
        subprocess.Popen(
            [*command, f"--bind={address}"], cwd=tmp_path, env=small_environment(), stderr=opened
        ) as server,
    ):
        try:
            until(lambda: server.poll() is not None, "it gives up")
        finally:
            server.terminate()
    assert "pass shared=True and a data_dir" in log.read_text()


@pytest.mark.slow
@pytest.mark.asyncio
async def test_a_worker_without_a_report_of_its_member_says_so(tmp_path):
    """If its first status request had failed, ``status`` and the probes raised ``KeyError``."""
    settings = {"data_dir": str(tmp_path), "partitions": 8}
    with sharing(1, **settings):
        async with await dynamokv.join_async(shared=True, durability="os", **settings) as kv:
            runtime = session_of(kv).running()
            runtime.document = {}
            for report in kv.status, kv.metrics:
                with pytest.raises(dynamokv.Unavailable, match="not reported"):
                    report()
            await runtime.refresh()
            assert kv.status()["ready"]
