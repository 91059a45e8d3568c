"""Three instances under load: a flag is switched for all, a user is limited, and both are timed."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

import httpx2

HERE = Path(__file__).parent
sys.path.insert(0, str(HERE.parents[1]))

from examples.helpers.balancer import free_ports  # noqa: E402

SECONDS = 3
CALLERS = 12
LIMIT = 10


def start(number: int, web: list[int], ring: list[int], folder: str) -> subprocess.Popen[bytes]:
    """One instance."""
    settings = {
        "DYNAMOKV_ADDRESS": f"127.0.0.1:{ring[number]}",
        "DYNAMOKV_SEEDS": ",".join(f"127.0.0.1:{port}" for port in ring),
        "DYNAMOKV_DATA_DIR": f"{folder}/{number}",
        "DYNAMOKV_DURABILITY": "interval",
    }
    options = ["--log-level=critical", f"--port={web[number]}", f"--app-dir={HERE}"]
    command = [sys.executable, "-m", "uvicorn", "app:app", "--limit-concurrency=256", *options]
    return subprocess.Popen(command, env=os.environ | settings)


async def ask(http: httpx2.AsyncClient, port: int, path: str) -> httpx2.Response:
    """A page of one instance, once it serves."""
    while True:
        try:
            return await http.get(f"http://127.0.0.1:{port}/{path}")
        except httpx2.HTTPError:
            await asyncio.sleep(0.1)


async def wait_until_joined(http: httpx2.AsyncClient, port: int) -> None:
    """An instance opens its port after 3 seconds, also if its member is still joining."""
    async with asyncio.timeout(120):
        while (await ask(http, port, "search/ada")).is_server_error:  # noqa: ASYNC110
            await asyncio.sleep(0.1)


async def run(folder: str) -> None:
    """Start the instances, and use them."""
    ports = free_ports(6)
    web, ring = ports[:3], ports[3:]
    instances = [start(number, web, ring, folder) for number in range(3)]
    try:
        async with httpx2.AsyncClient(timeout=30) as http:
            for port in web:
                await wait_until_joined(http, port)
            for port in web:
                assert (await ask(http, port, "search/ada")).json() == {"search": "old"}
            print("three instances serve, and show the old search")
            (await http.put(f"http://127.0.0.1:{web[0]}/flag/on")).raise_for_status()
            for port in web:
                while (await ask(http, port, "search/ada")).json() != {"search": "new"}:
                    pass
            print("one switches the flag, and all show the new one")
            answers: list[tuple[int, int, float, float, float]] = []
            until = time.time() + SECONDS

            async def call(number: int) -> None:
                while time.time() < until:
                    second, began = int(time.time()), time.perf_counter()
                    found = await ask(http, web[number % 3], "search/bob")
                    took = time.perf_counter() - began
                    flag, limit = (float(found.headers[name]) for name in ("x-flag", "x-limit"))
                    answers.append((second, found.status_code, took, flag, limit))

            await asyncio.gather(*(call(number) for number in range(CALLERS)))
            allowed = Counter(second for second, status, *_ in answers if status == 200)
            assert sum(allowed.values()) <= LIMIT * (SECONDS + 1), f"too many: {allowed}"
            assert any(status == 429 for _, status, *_ in answers), "no request was limited"
            print(f"of {len(answers)} requests of one user, {sum(allowed.values())} were allowed")
            total, flag, limit = (median(one[at] for one in answers) * 1000 for at in (2, 3, 4))
            print(f"of {total:.1f} ms, the flag took {flag:.3f} ms and the limiter {limit:.1f} ms")
    finally:
        for instance in instances:
            instance.terminate()
        for instance in instances:
            await asyncio.to_thread(instance.wait)


if __name__ == "__main__":
    with TemporaryDirectory() as temporary:
        asyncio.run(run(temporary))
