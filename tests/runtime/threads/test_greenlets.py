"""Handles work in applications whose threads are greenlets."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]

BEGIN = """
from gevent import monkey
monkey.patch_all()
import gevent, os, signal, dynamokv
kv = dynamokv.join()
address = kv.address
"""

SCRIPTS = {
    "many greenlets": """
        def work(number):
            for turn in range(20):
                kv.put(f"k{number}", turn)
                assert kv.get(f"k{number}") == turn
        gevent.joinall([gevent.spawn(work, number) for number in range(10)], raise_error=True)
        kv.close()
    """,
    "several handles, which open at once": """
        openings = [gevent.spawn(dynamokv.connect, [address]) for _ in range(2)]
        first, second = (one.value for one in gevent.joinall(openings, raise_error=True))
        first.put("k", 1)
        first.close()
        assert second.get("k") == kv.get("k") == 1
    """,
    "the application sees its own event loop only": """
        import asyncio
        assert asyncio._get_running_loop() is None
        async def main():
            loop, task = asyncio.get_running_loop(), asyncio.current_task()
            with dynamokv.connect([address]) as client:
                client.put("k", 1)
                assert asyncio.current_task() is task
                await asyncio.sleep(0)
                assert asyncio.get_running_loop() is loop
            assert asyncio.get_running_loop() is loop
        asyncio.run(main())
        assert kv.get("k") == 1 and asyncio._get_running_loop() is None
    """,
    "a handle that opens while the last one closes": """
        gevent.spawn(kv.close)
        gevent.sleep(0)
        with dynamokv.join() as other:
            other.put("k", 1)
    """,
    "the blocking view of an asyncio handle": """
        import asyncio
        kv.close()
        def work(view):
            with view.lock("l"):
                view.put("k", 1)
        async def main():
            async with dynamokv.AsyncNode() as kv:
                await asyncio.to_thread(work, kv.blocking)
                try:
                    kv.blocking.put("k", 2)
                except dynamokv.UsageError:
                    return await kv.get("k")
        assert asyncio.run(main()) == 1
    """,
    "a signal handler that closes": """
        def busy():
            try:
                while True:
                    kv.put("k", 1)
            except dynamokv.ClosedError:
                pass
        workers = [gevent.spawn(busy) for _ in range(5)]
        gevent.signal_handler(signal.SIGTERM, kv.close)
        gevent.spawn_later(0.05, os.kill, os.getpid(), signal.SIGTERM)
        gevent.joinall(workers, raise_error=True)
    """,
    "a forked child opens a shared member again": """
        import subprocess, sys, tempfile, time
        kv.close()
        with tempfile.TemporaryDirectory() as ring, dynamokv.from_url(f"dynamokv://{ring}") as kv:
            kv.put("k", "parent")
            child = os.fork()
            if not child:
                signal.alarm(40)
                traced = []
                sys.settrace(lambda *event: traced.append(event))
                (lambda: None)()  # no switch: a traced one can crash greenlet on Python 3.15
                sys.settrace(None)
                kv.put("k", kv.get("k") + " and child")
                kv.close()
                before = time.process_time()
                gevent.sleep(0.5)
                os._exit(0 if traced and time.process_time() - before < 0.05 else 1)
            while not (ended := os.waitpid(child, os.WNOHANG))[0]:
                kv.put("busy", 1)
            assert (ended[1], kv.get("k")) == (0, "parent and child")
            subprocess.run(["true"], check=True)
    """,
    "no close at all": "",
}


@pytest.mark.parametrize("name", SCRIPTS)
@pytest.mark.slow
def test_gevent(name: str) -> None:
    body = "\n".join(line[8:] for line in SCRIPTS[name].split("\n"))
    ended = subprocess.run(
        [sys.executable, "-c", f"{BEGIN}\n{body}\nprint('end')"],
        cwd=ROOT, capture_output=True, text=True, timeout=50, check=False,
    )  # fmt: skip
    assert (ended.stdout, ended.stderr) == ("end\n", "")
