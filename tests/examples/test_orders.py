"""The order service: its pages, and its bills when a step fails or the ring is split."""

import asyncio
import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from unittest.mock import Mock
from uuid import UUID

import pytest

import dynamokv
from dynamokv.testing import Ring
from tests.documents import ROOT, run_python
from tests.support.small_rings import PARTITIONS

pytest.importorskip("fastapi")
httpx2 = pytest.importorskip("httpx2")

from examples.orders import app as service  # noqa: E402
from examples.orders.payments import Provider  # noqa: E402

HISTORY = "/customers/ada/orders"
VIEWS = "/products/tea/views"


@pytest.fixture
def kv():
    with Ring(1) as ring:
        asyncio.run(service.store_indexes(ring[0].asynchronous))
        yield ring[0]


def client_of(app, **options):
    return httpx2.AsyncClient(transport=httpx2.ASGITransport(app), base_url="http://app", **options)


def ask(member, method, path, **options):
    service.app.state.kv = member.asynchronous
    return asyncio.run(client_of(service.app).request(method, path, **options))


def place(member, number, **fields):
    placed = datetime(2026, 1, 1, tzinfo=UTC) + timedelta(seconds=number)
    order = {"id": str(UUID(int=number)), "placed": placed.isoformat(), "customer": "ada"}
    return ask(member, "POST", "/orders", json=order | {"product": "tea"} | fields).status_code


def page(member, path=HISTORY, **query):
    found = ask(member, "GET", path, params=query).raise_for_status().json()
    return [UUID(order["id"]).int for order in found["orders"]], found["after"]


def bill(member, provider, *on_answer):
    payments = client_of(provider, event_hooks={"response": on_answer})
    asyncio.run(service.open_invoices(member.asynchronous))
    asyncio.run(service.send_charges(member.asynchronous, payments))
    return [charge.cents for charge in provider.charges.values()]


def test_pages_come_newest_first_and_a_new_order_does_not_shift_them(kv):
    for number in (9, 100, 10):
        place(kv, number)
    place(kv, 50, customer="adam")
    numbers, after = page(kv, limit=2)
    assert numbers == [100, 10]
    place(kv, 101)
    assert page(kv, limit=2, after=after) == ([9], None)


def test_a_repeated_order_is_billed_once_and_a_changed_one_is_another(kv):
    provider = Provider()
    for placed in ("2026-01-01T12:00Z", "2026-01-01T13:00+01:00"):
        assert place(kv, 1, placed=placed) == 202
        assert (bill(kv, provider), page(kv)[0]) == ([450], [1])
    place(kv, 1, placed=placed, product="coffee")
    assert (bill(kv, provider), page(kv)[0]) == ([450, 890], [1, 1])
    assert provider.repeats == 0


def test_the_worker_completes_an_order_whose_request_ended_halfway(kv, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(service, "history", Mock(side_effect=OSError("killed")))
        with pytest.raises(OSError, match="killed"):
            place(kv, 1)
    assert (bill(kv, Provider()), page(kv)[0]) == ([450], [1])


def test_an_unconfirmed_charge_is_repeated_and_holds_up_no_other(kv):
    async def lose_the_first(answer):
        answer.status_code = 502 if len(provider.charges) == 1 else 200

    provider = Provider()
    place(kv, 1)
    place(kv, 2, product="milk")
    assert bill(kv, provider, lose_the_first) == [450, 110]
    for _ in range(2):
        assert (bill(kv, provider), provider.repeats) == ([450, 110], 1)


def test_no_invoice_is_opened_without_its_charge(kv, monkeypatch):
    place(kv, 1)
    with monkeypatch.context() as patch:
        patch.setattr(service, "outbox", Mock(side_effect=OSError("killed")))
        with pytest.raises(OSError, match="killed"):
            bill(kv, Provider())
    assert page(kv, "/orders", status="open") == ([], None)
    assert bill(kv, Provider()) == [450]


def test_unpaid_orders_are_found_by_status(kv):
    codes = iter([502, 200, 402, 502, 502])

    async def answer_in_turn(answer):
        answer.status_code = next(codes)

    for number in range(5):
        place(kv, number)
    bill(kv, Provider(), answer_in_turn)
    numbers, after = page(kv, "/orders", status="open", limit=2)
    assert (numbers, page(kv, "/orders", status="open", after=after)) == ([0, 3], ([4], None))
    assert bill(kv, Provider()) == [450] * 3
    assert [page(kv, "/orders", status=it)[0] for it in ("open", "declined")] == [[], [2]]
    assert ask(kv, "GET", "/orders?status=open&after=3").status_code == 422


def test_an_address_belongs_to_one_customer_until_it_is_changed(kv):
    for customer, email, code in [
        ("ada", "a@example.com", 204),
        ("ada", "a@example.com", 204),
        ("bob", "A@example.com", 409),
        ("ada", "@example.com".rjust(254, "!"), 204),
        ("bob", "A@example.com", 204),
        ("bob", "nowhere", 422),
    ]:
        assert ask(kv, "PUT", f"/customers/{customer}", json={"email": email}).status_code == code


def test_a_script_cannot_bypass_the_indexes(kv):
    kv.atomic("users")["ada"] = {"email": "a@example.com"}
    assert ask(kv, "PUT", "/customers/bob", json={"email": "A@example.com"}).status_code == 409
    with pytest.raises(dynamokv.UsageError, match="status"):
        kv.atomic("invoices")["1"] = {}
    place(kv, 1)
    assert bill(kv, Provider()) == [450]


def test_wrong_requests_are_refused(kv):
    for fields in ({"customer": "a" * 2000}, {"product": "gold"}, {"placed": "2026-01-01T12:00"}):
        assert place(kv, 1, **fields) == 422
    long = "a" * 2000
    for path in (f"{HISTORY}?limit=0", f"{HISTORY}?after={long}", f"/customers/{long}/orders"):
        assert ask(kv, "GET", path).status_code == 422


@pytest.mark.parametrize("placed", ["0001-01-01T00:00+14:00", "9999-12-31T23:59-14:00"])
def test_a_time_at_the_end_of_the_calendar_is_refused(kv, placed):
    assert place(kv, 1, placed=placed) == 422


@pytest.mark.slow
@pytest.mark.parametrize("first", range(5))
def test_both_sides_of_a_split_take_orders_and_views(first):
    provider = Provider()
    with Ring(5, consistency="SLOPPY_QUORUM") as ring:
        members = [*ring.nodes[first:], *ring.nodes[:first]]
        asyncio.run(service.store_indexes(members[0].asynchronous))
        place(members[0], 0)
        ring.advance(1)
        ring.partition(members[:2], members[2:])
        assert place(members[0], 1) == 202  # before anyone has noticed
        ring.advance(3)
        for number, member in enumerate(members, 1):
            assert place(member, 0) == place(member, number) == 202
            assert ask(member, "POST", VIEWS).status_code == 204
            with suppress(dynamokv.QuorumError, dynamokv.Overloaded):
                bill(member, provider)
        assert {ask(member, "GET", HISTORY).status_code for member in members} == {200, 503}
        ring.heal()
        ring.advance(15)
        for member in members:
            assert page(member) == ([5, 4, 3, 2, 1, 0], None)
            assert ask(member, "GET", VIEWS).json() == 5
            assert bill(member, provider) == [450] * 6
            assert page(member, "/orders", status="open") == ([], None)


@pytest.mark.timeout(180)
@pytest.mark.program
def test_every_order_is_billed_once_when_instances_are_split_and_killed(tmp_path):
    settings = {"DYNAMOKV_PARTITIONS": PARTITIONS, "TMPDIR": str(tmp_path)}
    run = run_python(str(ROOT / "examples/orders/demo.py"), cwd=tmp_path, **settings)
    assert run.returncode == 0, run.stdout + run.stderr
    assert run.stderr == ""
    assert "all five show exactly 60 orders and 240 views" in run.stdout
    assert re.match("all 60 orders are billed once", run.stdout.splitlines()[-1])
    assert not list(tmp_path.iterdir())
