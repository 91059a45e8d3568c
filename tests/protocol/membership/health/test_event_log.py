"""What an operator reads of a ring's life: its log at INFO, and the errors of an outage."""

import pytest

import dynamokv
from dynamokv.testing import Ring
from tests.protocol.single_node import SingleNode


def name_of(member):
    return f"{member.address} (id {member.node_id[:8]})"


@pytest.mark.slow
def test_each_step_of_a_member_is_logged_once(caplog):
    caplog.set_level("INFO", "dynamokv")
    with Ring(3, partitions=8) as ring:
        assert caplog.text.count("has founded the ring") == 1
        assert caplog.text.count("has joined the ring") == 2
        new = ring.add()
        name = name_of(new)
        ring.crash(new)
        ring.restart(new)
        new.leave()
        ring.advance(1)
    for step in ("joined", "restarted in", "left"):
        assert caplog.text.count(f"{name}, has {step} the ring") == 1
    for change in ("new", "no longer"):
        assert caplog.text.count(f"{name} is {change} in the ring") == 3


@pytest.mark.slow
def test_an_outage_names_addresses_and_advises_a_restart_first():
    with Ring(3, partitions=8) as ring:
        client, (survivor, *lost) = ring.client(), ring.nodes
        addresses = [member.address for member in lost]
        for member in lost:
            ring.crash(member)
        ring.advance(15)
        advice = f"start the members that are down; .* recover {survivor.address} --accept-loss"
        for caller in (survivor, client):
            with pytest.raises(dynamokv.Unavailable, match=advice) as caught:
                caller.get("key")
            assert sorted(caught.value.failed) == [f"{it} (down)" for it in addresses]
        ring.crash(survivor)
        ring.advance(15)
        with pytest.raises(dynamokv.Unavailable, match="recover ADDRESS --accept-loss"):
            client.get("key")


@pytest.mark.parametrize(("peer", "name"), [(b"seed:7401", "seed:7401"), (bytes(16), "00000000")])
def test_a_peer_outside_the_ring_is_named_by_its_link_or_its_id(peer, name):
    assert SingleNode().state.ring.address_of(peer) == name
