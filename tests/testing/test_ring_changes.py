"""A simulated ring grows, shrinks and is given up in part, by the calls and with the errors of a
real one."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from typing import Any

import pytest

import dynamokv
from dynamokv.testing import Ring
from dynamokv.testing.session import CHANGE_SECONDS
from tests.support.fingerprint import Fingerprint

ROWS = {f"k{number}": number for number in range(50)}


@pytest.fixture
def ring() -> Iterator[Ring]:
    with Ring(3) as found:
        found[0].batch_put(ROWS).raise_for_errors()
        yield found


def names(ring: Ring) -> list[str]:
    return [node.name for node in ring]


def test_a_member_leaves_and_its_data_stays(ring: Ring) -> None:
    a, b, c = ring
    c.leave()
    assert c.status()["state"] == "left"
    with pytest.raises(dynamokv.Unavailable, match="has left the ring"):
        c.get("k1")
    assert names(ring) == ["n1", "n2"]
    assert ring.status()["nodes"].keys() == {"n1", "n2"}
    assert ring["n3"] is c
    c.close()
    ring.heal()
    assert c.session.state == "down"
    assert a.batch_get(ROWS) == b.batch_get(ROWS) == ROWS
    with pytest.raises(dynamokv.JoinRefused, match="aside and keep"):
        ring.restart(c)
    assert names(ring) == ["n1", "n2"]


@pytest.mark.slow
def test_a_member_that_left_returns_with_an_empty_disk(ring: Ring) -> None:
    c = ring["n3"]
    before = c.node_id
    c.leave()
    c.close()
    c.session.machine.wipe()
    ring.restart(c)
    assert c.node_id != before
    assert names(ring) == ["n1", "n2", "n3"]
    assert c.batch_get(ROWS) == ROWS


@pytest.mark.slow
def test_a_client_lets_a_member_leave_and_removes_another(ring: Ring) -> None:
    a, b, c = ring
    client = ring.client()
    with pytest.raises(dynamokv.ChangeRefused, match="is up: call leave"):
        client.remove(c.address)
    client.leave(c.node_id[:8])
    ring.advance(1)
    assert c.status()["state"] == "left"
    ring.crash(b, power=False)
    ring.advance(1)
    client.remove(b.address)
    assert names(ring) == ["n1"]
    ring.heal()
    assert b.session.state == "down"
    assert client.batch_get(ROWS) == a.batch_get(ROWS) == ROWS


def test_a_plan_changes_nothing(ring: Ring) -> None:
    before = ring[0].status()["epoch"]
    for participant in (ring[0], ring.client()):
        plan = participant.plan(joining=1)
        assert (plan["copies"], plan["moving"], plan["of"]) == ({"newcomer 1": 24}, 24, 96)
        assert participant.plan([ring[2].address])["copies"] == {}
    assert ring[0].status()["epoch"] == before


NONSENSE: list[tuple[Callable[[Any], object], type[Exception], str]] = [
    (lambda kv: kv.remove("no address"), dynamokv.UsageError, "member must be"),
    (lambda kv: kv.remove("n1:1", timeout=0), dynamokv.UsageError, "timeout must be"),
    (lambda kv: kv.plan("n1:1"), dynamokv.UsageError, "members must be a list"),
    (lambda kv: kv.plan(n="6"), dynamokv.UsageError, "n must be a number"),
    (lambda kv: kv.plan(zone=1), dynamokv.UsageError, "zone must be"),
    (lambda kv: kv.plan(joining=-1), dynamokv.UsageError, "joining must be a number"),
    (lambda kv: kv.recover(["n1:1"], accept_loss=1), dynamokv.UsageError, "accept_loss must be"),
    (
        lambda kv: kv.remove("n9:1"),
        dynamokv.ChangeRefused,
        "no member has the address or id 'n9:1'",
    ),
    (
        lambda kv: kv.plan(["n9:1"]),
        dynamokv.ChangeRefused,
        "no member has the address or id 'n9:1'",
    ),
    (lambda kv: kv.recover(["n1:1"]), dynamokv.ChangeRefused, "needs no recovery"),
]


def test_nonsense_is_refused_as_by_a_real_member() -> None:
    with Ring(2) as ring:
        for participant in (ring[0], ring.client()):
            for call, kind, text in NONSENSE:
                with pytest.raises(kind, match=text):
                    call(participant)
        assert names(ring) == ["n1", "n2"]


def test_an_idle_client_lists_a_ring_after_the_only_member_that_it_knows_has_left() -> None:
    """That member kept running and refused each page, so the client never asked for a topology."""
    with Ring(1) as ring:
        client, first = ring.client(), ring[0]
        client.put("cart", "tea")
        ring.add()
        first.leave()
        assert dict(client.items()) == {"cart": "tea"}


def test_the_last_member_cannot_leave() -> None:
    with Ring(1) as ring:
        with pytest.raises(dynamokv.ChangeRefused, match=r"the last member .*cannot leave"):
            ring[0].leave()
        with pytest.raises(dynamokv.ChangeRefused, match=r"the last member .*cannot leave"):
            ring.client().leave("n1:1")


@pytest.mark.slow
def test_a_change_goes_on_after_its_timeout(ring: Ring) -> None:
    a, client = ring[0], ring.client(["n1"])
    ring.partition([a, client])
    ring.advance(2)
    for call in (a.leave, lambda timeout: client.leave(a.address, timeout=timeout)):
        began = ring.seconds
        with pytest.raises(dynamokv.ChangeTimeout, match=r"within 3 s, .*2 of the 3 .* are down"):
            call(timeout=3)
        assert 3 <= round(ring.seconds - began, 6) < 4
    ring.heal()
    ring.advance(10)
    assert a.status()["state"] == "left"
    assert names(ring) == ["n2", "n3"]


@pytest.mark.slow
def test_a_call_without_a_timeout_logs_its_progress_and_times_out(
    ring: Ring, caplog: pytest.LogCaptureFixture
) -> None:
    """Nothing could heal the ring while the only thread of a test waits."""
    ring.partition(["n1"])
    began = ring.seconds
    with pytest.raises(dynamokv.ChangeTimeout, match="continues in the background"):
        ring[0].leave()
    assert CHANGE_SECONDS <= ring.seconds - began < CHANGE_SECONDS + 1
    assert caplog.text.count("a membership change is not done yet: 2 of the 3") == 1


@pytest.mark.slow
def test_a_removal_that_timed_out_takes_effect_when_the_voters_are_back(ring: Ring) -> None:
    ring.crash("n2")
    ring.crash("n3")
    ring.advance(2)
    with pytest.raises(dynamokv.ChangeTimeout, match="unless the member that was asked stops"):
        ring.client().remove("n3:1", timeout=2)
    ring.restart("n2")
    ring.advance(10)
    assert len(ring[0].status()["members"]) == 2


def test_most_members_are_given_up(ring: Ring) -> None:
    a, b, c = ring
    lost = [b.address, c.address]
    ring.crash(b)
    ring.crash(c)
    ring.advance(2)
    with pytest.raises(dynamokv.ChangeRefused, match="accept_loss=True"):
        a.recover(lost)
    a.recover(lost, accept_loss=True)
    ring.advance(5)
    assert names(ring) == ["n1"]
    assert a.batch_get(ROWS) == ROWS


def test_asyncio_has_the_same_calls(ring: Ring) -> None:
    async def change() -> None:
        a, b, c = (node.asynchronous for node in ring)
        client = ring.client().asynchronous
        assert (await client.plan([c.address]))["moving"] == 0
        with pytest.raises(dynamokv.ChangeRefused, match="is up"):
            await a.remove(b.address)
        # Requests of other tasks go on.
        _, *found = await asyncio.gather(c.leave(), *(b.get(key) for key in ROWS))
        assert found == [*ROWS.values()]
        assert c.status()["state"] == "left"
        await client.leave(b.address)
        with pytest.raises(dynamokv.ChangeRefused, match="the last member"):
            await a.leave()
        assert await a.batch_get(ROWS) == ROWS

    asyncio.run(change())
    assert names(ring) == ["n1"]


def test_a_task_heals_the_ring_for_another(ring: Ring) -> None:
    async def change() -> None:
        leaving = asyncio.create_task(ring[0].asynchronous.leave())
        await asyncio.sleep(0)
        ring.heal()
        await leaving

    ring.partition(["n1"])
    ring.advance(2)
    asyncio.run(change())
    assert names(ring) == ["n2", "n3"]


def test_a_call_that_is_given_up_leaves_nothing(ring: Ring) -> None:
    async def change() -> None:
        for participant in (ring[0], client):
            call = asyncio.create_task(participant.asynchronous.remove("n3:1"))
            await asyncio.sleep(0)
            call.cancel()
            with pytest.raises(asyncio.CancelledError):
                await call

    client = ring.client(["n1"])
    ring.partition(["n1"])
    ring.crash("n3")
    ring.advance(2)
    asyncio.run(change())
    for participant in (ring[0], client):
        assert participant.session.process.replies == {}
        assert len(participant.session.process.calls) == 0


def test_a_member_that_dies_under_a_change_says_so(ring: Ring) -> None:
    async def change() -> None:
        call = asyncio.create_task(ring[0].asynchronous.leave())
        await asyncio.sleep(0)
        ring.crash("n1")
        with pytest.raises(dynamokv.ClosedError, match="n1 went down"):
            await call

    asyncio.run(change())


@pytest.mark.slow
@pytest.mark.parametrize("member", [True, False])
def test_a_process_that_is_paused_under_a_change_hears_of_nothing(
    ring: Ring, *, member: bool
) -> None:
    async def change() -> None:
        call = asyncio.create_task(participant.asynchronous.remove("n3:1", timeout=5))
        await asyncio.sleep(0)
        ring.cluster.pause(participant.session.process)
        with pytest.raises(dynamokv.ChangeTimeout, match="within 5 s"):
            await call

    participant = ring[0] if member else ring.client()
    ring.crash("n3")
    ring.advance(2)
    asyncio.run(change())
    with pytest.raises(dynamokv.UsageError, match="is paused"):
        participant.remove("n3:1")


def test_a_client_without_members_does_not_know_of_the_change(ring: Ring) -> None:
    client = ring.client()
    for node in ring:
        ring.crash(node)
    ring.advance(2)
    with pytest.raises(dynamokv.ChangeTimeout, match="no member answers"):
        client.leave("n3:1")


def test_a_member_that_is_gone_meanwhile_has_left(ring: Ring) -> None:
    client = ring.client()
    gone = ring["n3"].node_id
    ring["n3"].leave()
    assert gone in client.ring()["owned"]
    client.leave("n3:1")


def test_the_story_tells_of_changes(ring: Ring) -> None:
    ring["n3"].leave()
    with pytest.raises(dynamokv.ChangeRefused):
        ring["n1"].remove("n2:1")
    head, *events = ring.story()
    assert head.endswith("n1 up, n2 up")
    assert events[-2].endswith("leave n3:1: done")
    assert events[-1].endswith("remove n2:1: ChangeRefused")


@pytest.mark.slow
def test_a_ring_grows_and_shrinks_with_all_of_its_data(ring: Ring) -> None:
    d = ring.add()
    assert (d.name, names(ring)) == ("n4", ["n1", "n2", "n3", "n4"])
    assert d.ring()["owned"][d.node_id] > 0
    assert d.batch_get(ROWS) == ROWS
    ring["n1"].leave()
    ring.crash("n2", power=False)
    ring.advance(1)
    d.remove("n2:1")
    assert names(ring) == ["n3", "n4"]
    assert ring.add().name == "n5"
    for node in ring:
        assert node.batch_get(ROWS) == ROWS


def test_a_new_member_has_the_settings_of_the_others() -> None:
    with Ring(1, durability="os") as ring:
        new = ring.add()
        assert new.config is ring[0].config
        assert new.session.machine.durability is ring[0].session.machine.durability


@pytest.mark.slow
def test_a_new_member_that_finds_no_ring_joins_when_it_heals(ring: Ring) -> None:
    ring.crash("n2")
    ring.crash("n3")
    with pytest.raises(dynamokv.JoinTimeout, match="n4 found no ring"):
        ring.add()
    assert ring["n4"].session.state == "down"
    ring.heal()
    assert ring["n4"].batch_get(ROWS) == ROWS


@pytest.mark.slow
def test_changes_are_alike_in_every_run() -> None:
    def run() -> tuple[float, str]:
        with Ring(3, seed=6) as ring:
            fingerprint = Fingerprint(ring.cluster)
            ring.add().put("k", 1)
            ring[0].leave()
            return ring.seconds, fingerprint.text()

    assert run() == run()
