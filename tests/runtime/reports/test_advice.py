"""The status advises a larger ``n`` where that pays, and nowhere else."""

from contextlib import nullcontext

import pytest

import dynamokv
from dynamokv.cli import main
from dynamokv.protocol.extensions.leases.traffic import WINDOW_SECONDS, Traffic
from dynamokv.ring.room import MemberRoom
from dynamokv.runtime.reports.advice import saved_reads
from dynamokv.testing import Ring

KEYS = [f"key {number}" for number in range(1200)]


def ring_of(members=6, **settings):
    return Ring(members, read_lease=0.5, partitions=16, **settings)


def read(handle, keys=KEYS):
    for at in range(0, len(keys), 200):
        handle.batch_get(keys[at : at + 200])


def advice_of(node):
    return node.status()["advice"]


@pytest.mark.parametrize(
    ("traffic", "members", "saved"),
    [
        pytest.param(Traffic(9500, 4000, 500, 1500), 6, 4000, id="B"),
        pytest.param(Traffic(9500, 6000, 500, 1500), 12, 4000, id="B, with twelve members"),
        pytest.param(Traffic(5000, 2500, 5000, 15_000), 6, 0, id="A"),
        pytest.param(Traffic(9500, 4000, 0, 15_000), 6, 0, id="others write much"),
        pytest.param(Traffic(5000, 5000, 5000, 0), 6, 0, id="a hot key of others is written"),
        pytest.param(Traffic(400, 200, 0, 0), 6, 0, id="few reads"),
        pytest.param(Traffic(100_000, 4000, 0, 0), 6, 0, id="loans serve most"),
        pytest.param(Traffic(9500, 9000, 0, 0), 60, 0, id="nine copies are few"),
    ],
)
def test_more_copies_pay_for_many_reads_and_few_writes(traffic, members, saved):
    wanted = min(1, 9 / members)
    assert saved_reads(traffic, members, 3 / members, wanted) == pytest.approx(saved)


def test_a_member_that_owns_every_key_saves_nothing():
    assert saved_reads(Traffic(9500, 4000, 0, 0), 6, 1, 1) == 0


@pytest.mark.slow
@pytest.mark.parametrize(("zones", "advised"), [("abca", None), ("abcaab", 5)])
def test_no_copy_is_advised_that_would_make_a_zone_indispensable(zones, advised):
    with ring_of(len(zones), zones=list(zones)) as ring:
        read(ring[0])
        text = advice_of(ring[0])
        assert f"--n {advised}" in text if advised else not text


@pytest.mark.slow
def test_the_advice_names_gain_cost_and_command_and_ends_with_its_traffic(monkeypatch, capsys):
    with ring_of() as ring:
        node, client = ring[0], ring.client()
        read(client)
        read(node, KEYS[:100])
        assert [advice_of(it) for it in ring] == [""] * 6
        read(node)
        text = advice_of(node)
        for part in "n=6, about 0% would", "2.0 times the data", f"change-n {node.address} 6":
            assert part in text
        assert node.status()["healthy"]

        monkeypatch.setattr(dynamokv, "connect", lambda *_, **__: nullcontext(client))
        assert main(["status", node.address]) == 0
        assert text in capsys.readouterr().out

        ring.advance(WINDOW_SECONDS + 1)
        assert advice_of(node) == ""


@pytest.mark.slow
@pytest.mark.parametrize("owned", [False, True])
def test_many_writes_end_the_advice(owned):
    """Those of the member's own callers, and those that others send to its store."""
    with ring_of() as ring:
        read(node := ring[0])
        assert advice_of(node)
        keys = [key for key in KEYS if (node in ring.owners(key)) == owned]
        for _ in range(2):
            ring[owned].batch_put(dict.fromkeys(keys, 1)).raise_for_errors()
        assert advice_of(node) == ""


@pytest.mark.slow
def test_no_advice_once_the_data_would_not_fit_on_each_member():
    with ring_of() as ring:
        read(node := ring[0])
        rooms, half = node.session.process.core.life.changes.rooms, frozenset(range(8))
        rooms.known = {bytes.fromhex(it.node_id): MemberRoom(4000, 10_000, half) for it in ring}
        assert "(about 8,000 bytes)" in advice_of(node)
        rooms.known[bytes.fromhex(ring[5].node_id)] = MemberRoom(4000, 7000, half)
        assert advice_of(node) == ""


@pytest.mark.slow
@pytest.mark.parametrize(("members", "n"), [(4, 4), (2, 1)])
def test_no_advice_without_members_for_further_safe_copies(members, n):
    with ring_of(members, n=n) as ring:
        read(ring[0])
        assert advice_of(ring[0]) == ""
