"""Children of a process that has handles open: they hold nothing of it, end as they should, and do
not disturb it."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import needs

ROOT = Path(__file__).resolve().parents[3]

BEGIN = """
import asyncio, gc, multiprocessing, os, socket, subprocess, sys, tempfile, threading, time
import dynamokv

def held():
    "What leads to a member: sockets by their ports, files by their folder."
    found = []
    for name in os.listdir("/proc/self/fd"):
        try:
            path = os.readlink(f"/proc/self/fd/{name}")
            if path.startswith("socket:"):
                with socket.socket(fileno=os.dup(int(name))) as one:
                    if one.family == socket.AF_UNIX:
                        continue
                    path = f"{one.getsockname()[1]}"
        except OSError:
            continue
        if path == port or os.path.dirname(path) == folder:
            found.append(path)
    return found

def child(life):
    "Its exit code; it ends as an interpreter does."
    pid = os.fork()
    if pid == 0:
        life()
        gc.collect()
        sys.exit(0)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])

folder = os.path.realpath(tempfile.mkdtemp())
kv = dynamokv.join(data_dir=folder)
client = dynamokv.connect([kv.address])
port = kv.address.rpartition(":")[2]
kv.put("k", 1)
"""

SCRIPTS = {
    "holds nothing": """
        assert len(held()) > 4, held()
        own = open(folder + "/app.log", "w")
        listener = socket.create_server(("127.0.0.1", 0))
        def life():
            assert held() == [folder + "/app.log"], held()
            own.write("still here")
            own.close()
            socket.create_connection(listener.getsockname()).close()
            listener.accept()[0].close()
        assert child(life) == 0
        assert open(folder + "/app.log").read() == "still here"
        assert client.put("k", 2).acks == 1 and kv.get("k") == 2
    """,
    "keeps sockets that only look like a member's": """
        kernel = socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM)
        bound, connected = (socket.socket(type=socket.SOCK_DGRAM) for _ in range(2))
        bound.bind(("127.0.0.1", int(port)))
        connected.connect(bound.getsockname())
        beside = socket.create_server(("127.0.0.2", int(port)))
        caller = socket.create_connection(beside.getsockname())
        own = [kernel, bound, connected, beside, caller, beside.accept()[0], *socket.socketpair()]
        names = [one.getsockname() for one in own]
        def life():
            assert [one.getsockname() for one in own] == names
            for one in own:
                one.close()
            assert not held(), held()
        assert child(life) == 0
    """,
    "holds nothing of a transport at a wildcard or a name": """
        from dynamokv.runtime.system import forked
        from tests.transport.ends import ends, tcp
        async def main(host):
            global port
            with ends(1) as (end,):
                forked.watch(end.transport)
                port = end.transport.bind(f"{host}:0").rpartition(":")[2]
                with tcp(f"127.0.0.1:{port}") as caller:
                    caller.recv(1)  # it was accepted
                    assert held().count(port) >= 2, held()
                    assert child(lambda: os._exit(len(held()))) == 0, host
        for host in ["0.0.0.0", "localhost"] + ["[::]"] * socket.has_dualstack_ipv6():
            asyncio.run(main(host))
    """,
    "leaves blocking sockets so under a default timeout": """
        own = [socket.create_server(("127.0.0.1", 0)), *socket.socketpair()]
        socket.setdefaulttimeout(30)
        def life():
            assert socket.getdefaulttimeout() == 30
        assert child(life) == 0
        assert all(os.get_blocking(one.fileno()) for one in own)
    """,
    "closes its copy of the handles": """
        def life():
            with kv, client:
                try:
                    kv.get("k")
                except dynamokv.ForkedError:
                    pass
                else:
                    raise SystemExit("it was not refused")
        for _ in range(5):
            assert child(life) == 0
            assert client.put("k", 2).acks == 1 and kv.get("k") == 2
    """,
    "opens handles of its own": """
        def life():
            with dynamokv.connect([kv_address]) as own:
                own.put("k", 3)
            with dynamokv.join(data_dir=folder + "-child") as own:
                own.put("k", 4)
        kv_address = kv.address
        assert child(life) == 0
        assert kv.get("k") == 3
    """,
    "outlives a close": """
        address = kv.address
        ended = os.pipe()
        pid = os.fork()
        if pid == 0:
            os.close(ended[1])
            os.read(ended[0], 1)
            sys.exit(0)
        client.close()
        kv.close()
        with dynamokv.join(address, data_dir=folder) as again:
            assert again.get("k") == 1
        os.close(ended[1])
        assert os.waitpid(pid, 0)[1] == 0
    """,
    "is forked by busy threads": """
        def busy():
            while not ended:
                kv.put("k", 5)
        ended = []
        threads = [threading.Thread(target=busy) for _ in range(3)]
        for thread in threads:
            thread.start()
        for _ in range(20):
            assert child(lambda: None) == 0
        ended.append(1)
        for thread in threads:
            thread.join()
        assert kv.get("k") == 5
    """,
    "is forked beside an asyncio member": """
        async def main():
            async with dynamokv.AsyncNode() as node:
                global port
                port = node.address.rpartition(":")[2]
                assert held()
                work = multiprocessing.get_context("fork").Process(target=life)
                work.start()
                await asyncio.to_thread(work.join)
                assert work.exitcode == 0
                await node.put("k", 6)
        def life():
            assert not held(), held()
            async def own():
                async with dynamokv.AsyncNode() as node:
                    await node.put("k", 7)
            asyncio.run(own())
        asyncio.run(main())
    """,
    "is forked while calls wait for their turn": """
        from tests.support import lines
        async def main():
            async with dynamokv.DistributedKVStore([kv.address]) as store:
                with lines.held(kv):  # so that no call is answered before the fork
                    calls = [asyncio.ensure_future(store.put(f"k{n}", n)) for n in range(500)]
                    await asyncio.sleep(0)
                    assert len(store._session.running().calls) == 500
                    pid = os.fork()
                    if pid == 0:
                        try:
                            store.get("k").send(None)
                        except dynamokv.ForkedError:
                            os._exit(0)
                        os._exit(1)
                assert os.waitpid(pid, 0)[1] == 0
                await asyncio.gather(*calls)
        asyncio.run(main())
        assert [*kv.batch_get(f"k{n}" for n in range(500)).values()] == [*range(500)]
    """,
    "is another program": """
        code = "import os; print(sorted(os.listdir('/proc/self/fd')))"
        command = [sys.executable, "-c", code]
        assert subprocess.check_output(command, close_fds=False).count(b",") == 3
        reader, writer = os.pipe()
        actions = [(os.POSIX_SPAWN_DUP2, writer, 1)]
        pid = os.posix_spawn(sys.executable, command, os.environ, file_actions=actions)
        assert os.waitpid(pid, 0)[1] == 0
        assert os.read(reader, 1000).count(b",") == 3
    """,
}  # fmt: skip


# Every fork beside a thread is warned of.
QUIET = ("-W", "ignore::DeprecationWarning")


@pytest.mark.slow
@needs.proc
@pytest.mark.parametrize("name", SCRIPTS)
def test_a_child(name: str) -> None:
    body = "\n".join(line[8:] for line in SCRIPTS[name].strip("\n").split("\n"))
    script = f"{BEGIN}\n{body}\nclient.close()\nkv.close()\nprint('end')"
    ended = subprocess.run(
        [sys.executable, *QUIET, "-c", script],
        cwd=ROOT, capture_output=True, text=True, timeout=50, check=False,
    )  # fmt: skip
    assert (ended.stdout, ended.stderr) == ("end\n", "")


POOL = """
import multiprocessing, sys, dynamokv

def work(address):
    with dynamokv.connect([address]) as client, dynamokv.join() as kv:
        kv.put("k", client.get("k"))
        return kv.get("k")

if __name__ == "__main__":
    with dynamokv.join() as kv:
        kv.put("k", "seen")
        with multiprocessing.get_context(sys.argv[1]).Pool(2) as pool:
            print(*pool.map(work, [kv.address] * 3))
"""


@needs.semaphores
@pytest.mark.slow
@pytest.mark.parametrize("way", ["fork", "forkserver", "spawn"])
def test_workers_open_their_own(way: str, tmp_path: Path) -> None:
    (tmp_path / "pool.py").write_text(POOL)
    ended = subprocess.run(
        [sys.executable, *QUIET, "pool.py", way],
        cwd=tmp_path, env=os.environ | {"PYTHONPATH": str(ROOT)},
        capture_output=True, text=True, timeout=50, check=False,
    )  # fmt: skip
    assert (ended.stdout, ended.stderr) == ("seen seen seen\n", "")
