"""The runbook's row for a bad deploy, word for word, while the example of orders is under load."""

import asyncio
import re
import shlex
from datetime import UTC, datetime
from itertools import count
from uuid import UUID

import pytest

import dynamokv
from dynamokv.cli import main
from tests.documents import ROOT
from tests.support.small_rings import PARTITIONS

pytest.importorskip("fastapi")
httpx2 = pytest.importorskip("httpx2")

from examples.orders import app as service  # noqa: E402
from examples.orders.payments import Provider  # noqa: E402

EMAILS = {name: f"{name}@example.org" for name in ("ada", "bob", "eve", "joe")}


def runbook_commands(address, place):
    """Those of the marked steps, as the arguments of ``main``."""
    page = (ROOT / "docs" / "operate" / "runbook.md").read_text()
    [steps] = re.findall(r"<!-- bad deploy -->(.*?)<!-- end -->", page, re.DOTALL)
    steps = steps.replace("$RING_URL", address).replace("/srv/backups", place)
    return [shlex.split(it) for it in re.findall(r"`python -m dynamokv (restore [^`]+)`", steps)]


class Shop:
    """The service and its worker, with a customer who orders all the time."""

    def __init__(self, kv):
        service.app.state.kv = self.kv = kv
        self.provider, self.numbers, self.orders, self.is_open = Provider(), count(), 0, True
        self.http, self.payments = (
            httpx2.AsyncClient(transport=httpx2.ASGITransport(app), base_url="http://app")
            for app in (service.app, self.provider)
        )

    async def register(self, name, email):
        (await self.http.put(f"/customers/{name}", json={"email": email})).raise_for_status()

    async def order(self):
        order = {"id": str(UUID(int=next(self.numbers))), "placed": datetime.now(UTC).isoformat()}
        answer = await self.http.post("/orders", json=order | {"customer": "ada", "product": "tea"})
        answer.raise_for_status()
        await service.open_invoices(self.kv)
        self.orders += 1

    async def trade(self):
        while self.is_open:
            await self.order()
            await service.send_charges(self.kv, self.payments)


async def emails_in(kv, bucket):
    return {name: user["email"] async for name, user in kv.atomic(bucket).items()}


@pytest.mark.slow
@pytest.mark.asyncio
async def test_a_bad_deploy_is_undone_and_no_charge_is_sent_twice(tmp_path, capsys):
    """The earlier advice, a restore of all keys, brought back the sent charges of the outbox."""
    async with dynamokv.AsyncNode("127.0.0.1:0", partitions=PARTITIONS) as kv:
        look, beside, over = runbook_commands(kv.address, place := str(tmp_path))
        shop = Shop(kv)
        await service.store_indexes(kv)
        for name, email in EMAILS.items():
            await shop.register(name, email)
        for _ in range(5):
            await shop.order()  # so the backup has charges in the outbox
        assert await asyncio.to_thread(main, ["backup", kv.address, place]) == 0
        load = asyncio.create_task(shop.trade())

        # The deploy deletes one customer, and swaps the addresses of two. Another one is new.
        await service.users(kv).delete("eve")
        for name, other in (("ada", "eve"), ("bob", "ada"), ("ada", "bob")):
            await shop.register(name, EMAILS[other])
        await shop.register("new", "new@example.org")
        damaged, orders = await emails_in(kv, "users"), shop.orders

        assert await asyncio.to_thread(main, ["restore", kv.address, place]) == 2
        capsys.readouterr()
        assert await asyncio.to_thread(main, look) == 0
        shown = re.findall(r"(\w+) +--bucket users --key (\w+)", capsys.readouterr().out)
        assert sorted(shown) == [("added", "eve"), ("changed", "ada"), ("changed", "bob")]
        assert await asyncio.to_thread(main, beside) == 0
        assert await emails_in(kv, beside[-1]) == EMAILS
        assert await emails_in(kv, "users") == damaged
        assert await asyncio.to_thread(main, over) == 0
        assert await emails_in(kv, "users") == EMAILS | {"new": "new@example.org"}
        assert await service.users(kv).check_index("email") == (5, 0, 0, [])

        assert shop.orders > orders
        shop.is_open = False
        await load
        await service.send_charges(kv, shop.payments)
        assert (len(shop.provider.charges), shop.provider.repeats) == (shop.orders, 0)
