"""People shop while instances are killed, added, partitioned and removed: no item is lost.

``--runs 20`` does it twenty times, each with another timing.
"""

from __future__ import annotations

import argparse
import asyncio
import random
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import httpx2

import dynamokv

HERE = Path(__file__).parent
sys.path.insert(0, str(HERE.parents[1]))

from examples.helpers.balancer import Balancer, serving  # noqa: E402
from examples.helpers.instances import PATIENCE_SECONDS, Instances  # noqa: E402
from examples.helpers.network import Network  # noqa: E402

SHOPPERS = 4
CUSTOMERS = [f"customer-{number}" for number in range(30)]
"""Enough that some of their carts have all three owners on one side of the partition."""


def url_of(page: int, customer: str) -> str:
    """Of a cart at one instance."""
    return f"http://127.0.0.1:{page}/carts/{customer}"


async def answer(http: httpx2.AsyncClient, page: int, customer: str = "ada") -> dict[str, str]:
    """A cart, as this instance shows it, once it serves."""
    async with asyncio.timeout(PATIENCE_SECONDS):
        while True:
            with suppress(httpx2.HTTPError):
                return dict((await http.get(url_of(page, customer))).raise_for_status().json())
            await asyncio.sleep(0.05)


async def expect(http: httpx2.AsyncClient, page: int, customer: str, cart: dict[str, str]) -> None:
    """Wait until this instance shows the cart. Sloppy writes take a moment to reach its owners."""
    for _ in range(10 * PATIENCE_SECONDS):
        if (shown := await answer(http, page, customer)) == cart:
            return
        await asyncio.sleep(0.1)
    raise AssertionError(f"the cart of {customer} differs in {shown.items() ^ cart.items()}")


async def shop(url: str, shopper: int, bought: list[str], closing: asyncio.Event) -> None:
    """Put one item after the other into the cart, and note what was acknowledged."""
    transport = httpx2.AsyncHTTPTransport(retries=5)  # the balancer may still be starting
    async with httpx2.AsyncClient(timeout=60, transport=transport) as http:
        while not closing.is_set():
            line = f"{shopper}-{len(bought)}"
            (await http.put(f"{url}/carts/ada/{line}?item=tea")).raise_for_status()
            bought.append(line)
            await asyncio.sleep(0.05)


async def pause() -> None:
    """Another time in each run."""
    await asyncio.sleep(random.uniform(0.2, 0.8))


@asynccontextmanager
async def shopping(url: str, bought: list[str]) -> AsyncIterator[None]:
    """People fill Ada's cart through the balancer, for as long as this block lasts."""
    closing = asyncio.Event()
    async with asyncio.TaskGroup() as people:
        for number in range(SHOPPERS):
            people.create_task(shop(url, number, bought, closing))
        await pause()
        yield
        closing.set()


async def partition(http: httpx2.AsyncClient, instances: Instances) -> None:
    """Customers shop on both sides of a cut, from its first moment on. They ask the instances
    directly, so no balancer repeats a request, and one failure ends the demo."""
    pages = random.sample([*instances.running], 5)
    three, two = pages[:3], pages[3:]

    async def put_everywhere(side: list[int], line: str, item: str) -> None:
        urls = [f"{url_of(random.choice(side), it)}/{line}?item={item}" for it in CUSTOMERS]
        for reply in await asyncio.gather(*map(http.put, urls)):
            assert reply.is_success, f"{reply.url} failed: {reply.text}"

    await put_everywhere(pages, "1", "bread")
    instances.network.cut_off([instances.ports[page] for page in two])
    print("the network is cut between three instances and two")
    await asyncio.gather(put_everywhere(three, "2", "milk"), put_everywhere(two, "3", "tea"))
    await asyncio.gather(put_everywhere(three, "4", "eggs"), put_everywhere(two, "3", "coffee"))
    print(f"{len(CUSTOMERS)} customers add items on both sides, and no request fails")
    for customer in CUSTOMERS:
        left, right = [[*(await answer(http, it[0], customer)).values()] for it in (three, two)]
        assert {*left} - {"bread"} == {"milk", "eggs"}, f"the three show {left}"
        assert {*right} - {"bread"} == {"coffee"}, f"the two show {right}"
    print(f"one cart has {', '.join(left)} on one side, and {', '.join(right)} on the other")
    instances.network.heal()
    merged = {"1": "bread", "2": "milk", "3": "coffee", "4": "eggs"}
    for customer in CUSTOMERS:
        for page in pages:
            await expect(http, page, customer, merged)
    print(f"the network is repaired, and all five show {', '.join(merged.values())} in every cart")


async def one_day(http: httpx2.AsyncClient, instances: Instances) -> None:
    """All that happens to the shop."""
    pages, bought = await instances.add(3), list[str]()
    await asyncio.gather(*(answer(http, page) for page in pages))
    await instances.settle()
    print("three instances serve carts, behind a balancer")
    balancer = Balancer(pages)
    async with serving(balancer) as url:
        async with shopping(url, bought):
            instances.kill(pages[1])
            print("one is killed while people shop")
            await pause()
            instances.start(pages[1])
            await answer(http, pages[1])
            more = await instances.add(2)
            await asyncio.gather(*(answer(http, page) for page in more))
            balancer.instances = pages + more
            await instances.settle()
            print("it is back, and two more have joined")
        await partition(http, instances)
        balancer.instances = pages
        async with shopping(url, bought), dynamokv.DistributedKVStore(nodes=instances.seeds) as kv:
            for page in more:
                await kv.leave(instances.members[page])
                await instances.stop(page)
        print("two have handed their carts over, and left")
    for page in pages:
        await expect(http, page, "ada", dict.fromkeys(bought, "tea"))
    print(f"all three show all {len(bought)} items")


async def run(folder: str) -> None:
    """Run the shop, and stop its instances in any case."""
    # The server closes idle connections, which would fail a request that is just using one.
    limits = httpx2.Limits(max_keepalive_connections=0)
    async with Network() as network, httpx2.AsyncClient(timeout=30, limits=limits) as http:
        instances = Instances(HERE, folder, network)
        try:
            await one_day(http, instances)
        finally:
            for page in list(instances.running):
                await instances.stop(page)


def main() -> None:
    """Run it, once or more often."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=1)
    for _ in range(parser.parse_args().runs):
        with TemporaryDirectory() as folder:
            asyncio.run(run(folder))


if __name__ == "__main__":
    main()
