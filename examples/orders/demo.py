"""Five instances are split, and one is killed amid a payment: every order is billed once."""

from __future__ import annotations

import asyncio
import os
import random
import sys
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile
from typing import IO
from uuid import uuid4

import httpx2
from starlette.types import Message, Receive, Scope, Send

import dynamokv

HERE = Path(__file__).parent
sys.path.insert(0, str(HERE.parents[1]))

from examples.helpers.balancer import serving_app  # noqa: E402
from examples.helpers.instances import PATIENCE_SECONDS, Instances  # noqa: E402
from examples.helpers.network import Network, caller_of  # noqa: E402
from examples.orders.app import CENTS, Order, Page, inbox, invoices, outbox  # noqa: E402
from examples.orders.payments import Provider  # noqa: E402

CUSTOMERS = [f"customer-{number}" for number in range(12)]
PAGE_ORDERS = 3
NOTICE_SECONDS = 3
"""Members notice a cut within this time. Until then, a view that is sent into it is uncertain."""


class StallingProvider(Provider):
    """It makes the charges of the first instance that calls, but holds back the answers.

    Attributes:
        stalled: that instance, by the port of its pages.
        released: set it to end the stall.
    """

    def __init__(self, instances: Instances) -> None:
        super().__init__()
        self.instances = instances
        self.stalled: asyncio.Future[int] = asyncio.Future()
        self.released = asyncio.Event()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def answer(message: Message) -> None:
            if not self.released.is_set() and (caller := self._caller(scope)):
                if not self.stalled.done():
                    self.stalled.set_result(caller)
                if caller == self.stalled.result():
                    await self.released.wait()
            await send(message)

        await super().__call__(scope, receive, answer)

    def _caller(self, scope: Scope) -> int | None:
        pages = {process.pid: page for page, process in self.instances.running.items()}
        return pages.get(caller_of(scope["client"][1], scope["server"][1], [*pages]) or 0)


class Customers:
    """They note what they do. They wait if the machine is overloaded; other errors end the demo."""

    def __init__(self, http: httpx2.AsyncClient) -> None:
        self.http = http
        self.orders: list[Order] = []
        self.views = Counter[str]()

    async def shop(self, *sides: list[int], pause: float = 0) -> None:
        """On each side, each customer orders a product, and after ``pause`` views all products."""
        visits = [(random.choice(side), customer) for side in sides for customer in CUSTOMERS]
        await asyncio.gather(*(self._order(page, customer) for page, customer in visits))
        await asyncio.sleep(pause)
        for product in CENTS:
            path = f"products/{product}/views"
            await asyncio.gather(*(self._post(page, path) for page, _ in visits))
            self.views[product] += len(visits)

    async def history_at(self, page: int, customer: str) -> list[Order]:
        """A whole history, read in parts from one instance."""
        orders, query = [], httpx2.QueryParams(limit=PAGE_ORDERS)
        while True:
            part = Page.model_validate(
                await self._get(page, f"customers/{customer}/orders?{query}")
            )
            orders += part.orders
            if part.after is None:
                return orders
            query = query.set("after", part.after)

    async def check(self, page: int) -> None:
        """Wait until this instance shows exactly what they have done."""
        for product in CENTS:
            await expect(partial(self._get, page, f"products/{product}/views"), self.views[product])
        newest_first = sorted(self.orders, key=lambda order: order.placed, reverse=True)
        for customer in CUSTOMERS:
            own = [order for order in newest_first if order.customer == customer]
            await expect(partial(self.history_at, page, customer), own)

    async def _order(self, page: int, customer: str) -> None:
        product = random.choice([*CENTS])
        order = Order(id=uuid4(), placed=datetime.now(UTC), customer=customer, product=product)
        await self._post(page, "orders", order.model_dump(mode="json"))
        self.orders.append(order)

    async def _post(self, page: int, path: str, body: object = None) -> None:
        for _ in range(PATIENCE_SECONDS):
            answer = await self.http.post(f"http://127.0.0.1:{page}/{path}", json=body)
            if answer.status_code != httpx2.codes.TOO_MANY_REQUESTS:
                break
            await asyncio.sleep(1)
        assert answer.is_success, f"{answer.url} failed: {answer.text}"

    async def _get(self, page: int, path: str) -> object:
        return (await self.http.get(f"http://127.0.0.1:{page}/{path}")).raise_for_status().json()


async def expect(read: Callable[[], Awaitable[object]], expected: object) -> None:
    """Wait for a result. An instance takes a moment to start, and a sloppy write to arrive."""
    found: object = "no answer"
    with suppress(TimeoutError):
        async with asyncio.timeout(PATIENCE_SECONDS):
            while found != expected:
                try:
                    found = await read()
                except httpx2.HTTPError as error:
                    found = error
                await asyncio.sleep(0 if found == expected else 0.2)
    assert found == expected, f"expected {expected}, but found {found!r}"


async def check_bills(seeds: list[str], orders: list[Order], provider: Provider) -> None:
    """Once the worker has nothing left to do, each order has one charge and a paid invoice."""
    async with dynamokv.DistributedKVStore(nodes=seeds) as kv:

        async def queue_and_charges() -> object:
            queue = [key for box in (inbox, outbox) async for key, _ in box(kv).items()]
            return queue, sorted((it.customer, it.cents) for it in provider.charges.values())

        due = sorted((order.customer, CENTS[order.product]) for order in orders)
        await expect(queue_and_charges, ([], due))
        assert [it.status async for _, it in invoices(kv).items()] == ["paid"] * len(orders)

        async def states() -> list[str]:
            return [it.state for it in await invoices(kv).indexes()]

        await expect(states, ["ready"])
        assert await invoices(kv).check_index("status") == (len(orders), 0, 0, [])
    assert provider.repeats, "nobody has repeated the charge of the killed worker"


async def one_day(customers: Customers, instances: Instances, provider: StallingProvider) -> None:
    """All that happens to the shop."""
    pages = await instances.add(5)
    await asyncio.gather(*map(customers.check, pages))
    await instances.settle()
    await customers.shop(pages)
    biller = await asyncio.wait_for(provider.stalled, PATIENCE_SECONDS)
    print("five instances take orders; one has charged a customer, but gets no confirmation")

    others = random.sample([page for page in pages if page != biller], 4)
    left, right = others[:2], others[2:]
    instances.network.cut_off([instances.ports[page] for page in right])
    await customers.shop([biller, *left], right, pause=NOTICE_SECONDS)
    print("the network is cut between three instances and two: both take every order and view")

    instances.kill(biller)
    provider.released.set()
    await customers.shop(left, right)
    print("the instance that was billing is killed: both sides still take every order and view")

    instances.network.heal()
    instances.start(biller)
    await asyncio.gather(*map(customers.check, pages))
    orders, views = len(customers.orders), customers.views.total()
    print(f"after a repair and a restart, all five show exactly {orders} orders and {views} views")

    await check_bills(instances.seeds, customers.orders, provider)
    print(f"all {orders} orders are billed once; repeated charges ignored: {provider.repeats}")


async def run(folder: str, log: IO[str]) -> None:
    """Run the shop, and stop its instances in any case."""
    # The server closes idle connections, which would fail a request that is just using one.
    limits = httpx2.Limits(max_keepalive_connections=0)
    async with Network() as network, httpx2.AsyncClient(timeout=30, limits=limits) as http:
        instances = Instances(HERE, folder, network, log)
        provider = StallingProvider(instances)
        async with serving_app(provider) as url:
            os.environ["PAYMENTS_URL"] = url
            try:
                await one_day(Customers(http), instances, provider)
            finally:
                provider.released.set()
                await asyncio.gather(*map(instances.stop, list(instances.running)))


def main() -> None:
    """Run it. The instances warn of every fault, so their log is shown only after a failure."""
    with TemporaryDirectory() as folder, TemporaryFile("a+", encoding="utf-8") as log:
        try:
            asyncio.run(run(folder, log))
        except Exception:
            log.seek(0)
            sys.stderr.writelines(log)
            raise


if __name__ == "__main__":
    main()
