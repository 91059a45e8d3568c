"""All workers of a web service are restarted while people use it, and no request fails.

``--restarts 10`` restarts them ten times.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import httpx2

HERE = Path(__file__).parent
sys.path.insert(0, str(HERE.parents[1]))

from examples.helpers.balancer import free_ports  # noqa: E402

PEOPLE = 55
THINK_SECONDS = 1.0
"""Between two pages of one person, for 50 requests a second, with the time to log in. After a slow
answer, the next ones follow sooner."""

WORKERS = 4


def start(number: int, web: list[int], ring: list[int], folder: str) -> subprocess.Popen[bytes]:
    """Host ``number``: gunicorn with four workers, or for the last one only a member."""
    settings = {
        "DYNAMOKV_SEEDS": ",".join(f"127.0.0.1:{port}" for port in ring),
        "DYNAMOKV_DATA_DIR": f"{folder}/{number}",
        "DYNAMOKV_DURABILITY": "interval",  # a power cut may cost a member the last 0.1 s
    }
    address = f"127.0.0.1:{ring[number]}"
    command = [sys.executable, "-m", "dynamokv", "member", address]
    if number < len(web):
        settings["DYNAMOKV_ADDRESS"] = address
        options = [f"--workers={WORKERS}", f"--bind=127.0.0.1:{web[number]}", f"--chdir={HERE}"]
        command = [sys.executable, "-m", "gunicorn", "app:app", "--log-level=critical", *options]
    return subprocess.Popen(command, env=os.environ | settings, stdout=subprocess.DEVNULL)


async def use(web: list[int], name: str, seen: set[int], closing: asyncio.Event) -> int:
    """Log in, look at one page after the other at both hosts, and count the pages."""
    pages = 0
    async with httpx2.AsyncClient(timeout=30) as browser:
        (await browser.post(f"http://127.0.0.1:{web[0]}/login/{name}")).raise_for_status()
        began = time.monotonic()
        while not closing.is_set():
            pages += 1
            found = await browser.get(f"http://127.0.0.1:{web[pages % 2]}/")
            shown = found.raise_for_status().json()
            assert (shown["name"], shown["visits"]) == (name, pages), f"{shown} after {pages} pages"
            seen.add(shown["worker"])
            await asyncio.sleep(began + pages * THINK_SECONDS - time.monotonic())
    return pages


async def answers(port: int) -> None:
    """Wait until a host serves."""
    async with httpx2.AsyncClient() as http:
        while True:
            with suppress(httpx2.HTTPError):
                if not (await http.get(f"http://127.0.0.1:{port}/")).is_server_error:
                    return
            await asyncio.sleep(0.1)


async def run(folder: str, restarts: int) -> None:
    """Start two hosts and a third member, and restart all workers while people use them."""
    ports = free_ports(5)
    web, ring = ports[:2], ports[2:]
    hosts = [start(number, web, ring, folder) for number in range(3)]
    try:
        for port in web:
            await answers(port)
        print(f"two hosts serve with {WORKERS} workers each; a third member makes a majority")
        seen, closing = set[int](), asyncio.Event()
        people = [use(web, f"person-{number}", seen, closing) for number in range(PEOPLE)]
        using, began = asyncio.gather(*people), time.monotonic()
        for _ in range(restarts):
            for host in hosts[:2]:
                before = len(seen)
                host.send_signal(signal.SIGHUP)  # gunicorn replaces its workers
                while len(seen) < before + WORKERS:
                    await asyncio.sleep(0.1)
                    if using.done():
                        await using
                await asyncio.sleep(THINK_SECONDS)
        print(f"all workers were replaced {restarts} times, by {len(seen)} processes in all")
        closing.set()
        pages = sum(await using)
        rate = pages / (time.monotonic() - began)
        print(f"{PEOPLE} people saw {pages} pages, {rate:.0f} a second, and each stayed logged in")
    finally:
        for host in hosts:
            host.terminate()
        for host in hosts:
            await asyncio.to_thread(host.wait)


def main() -> None:
    """Run it."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--restarts", type=int, default=1)
    with TemporaryDirectory() as folder:
        asyncio.run(run(folder, parser.parse_args().restarts))


if __name__ == "__main__":
    main()
