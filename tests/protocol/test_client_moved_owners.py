"""If all owners of a key have moved, a client learns their addresses from any other member.

The key stayed out of reach as long as one other member kept its address. The client asked for the
topology only while it could reach no member at all.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from dynamokv.protocol import effects as e
from dynamokv.protocol.client import LINK_SECONDS
from dynamokv.ring.record import RingMember, RingRecord
from dynamokv.types import NodeId
from dynamokv.wire import messages as m
from dynamokv.wire.messages import FailedCode
from tests.protocol.cluster import plain_cluster
from tests.protocol.lone import NAME, failed, get_request, no_reply, of, put_request, sent
from tests.protocol.test_client import RING, Asking
from tests.ring.records import ids, newcomer

NEW = (5, 6, 7)


def test_a_client_asks_a_member_that_kept_its_address() -> None:
    cluster = plain_cluster()
    members = cluster.ring(4)
    client = cluster.client("c", *(f"{member.name}:1" for member in members))
    cluster.run(1.0)
    owners = members[0].state.locate(NAME)[1]
    for number, member in enumerate(members):
        if member.state.node_id in owners:
            machine = cluster.power_cut(member)
            moved = cluster.start(machine, address=f"moved{number}:1", seeds=())
            cluster.run(3.0)
            assert moved.ready
    assert type(cluster.ask(client, get_request())) is m.GetDone


def moved_to(owners: tuple[NodeId, ...], *others: RingMember) -> RingRecord:
    """A later ring, in which these new members own all partitions."""
    members = (*others, *map(newcomer, NEW))
    return replace(
        RING,
        epoch=9,
        members=members,
        voters=owners[:1],
        owners=(owners,) * 8,
        versions=(9,) * 8,
    )


def refused(asking: Asking) -> None:
    """A member refuses a put, because it knows a later ring."""
    ((peer, request),) = sent(m.PutRequest, asking.step(e.Request(5, put_request()))).items()
    asking.receive(peer, m.Refresh(request.id, 9))


@pytest.mark.parametrize("others", [(), RING.members], ids=["a new ring", "old members are there"])
def test_requests_wait_for_a_link_to_a_new_owner(others: tuple[RingMember, ...]) -> None:
    """An idle client knew none of the owners any more, and its next request failed at once."""
    asking = Asking()
    refused(asking)
    owners = ids(*NEW)
    assert no_reply(asking.learn(moved_to(owners, *others)))
    asked_later = asking.step(e.Request(6, put_request()))
    assert (no_reply(asked_later), sent(m.PutRequest, asked_later)) == (True, {})
    linked = of(e.Send, asking.step(e.PeerUp(owners[1])))
    assert [effect.peer for effect in linked] == [owners[1]] * 2


@pytest.mark.parametrize(("seconds", "budget_ms"), [(LINK_SECONDS, 5000), (0.2, 200)])
def test_requests_wait_for_a_link_only_so_long(seconds: float, budget_ms: int) -> None:
    asking = Asking()
    refused(asking)
    asking.learn(moved_to(ids(*NEW)))
    assert no_reply(asking.step(e.Request(6, put_request(budget_ms=budget_ms))))
    assert no_reply(asking.after(seconds - 0.01))
    assert {reply.ticket for reply in of(e.Reply, asking.after(0.02))} >= {6}
    asking.after(LINK_SECONDS)
    assert failed(asking.step(e.Request(7, put_request()))) == FailedCode.UNAVAILABLE


def test_a_link_starts_only_requests_that_wait_for_one() -> None:
    asking = Asking()
    assert sent(m.PutRequest, asking.step(e.Request(5, put_request())))
    asking.learn(moved_to(ids(*NEW), *RING.members))
    assert asking.step(e.PeerUp(ids(*NEW)[0])) == []
