"""The rules under "Clocks", at their very limits. Drawn faults stay well within those."""

from __future__ import annotations

from typing import Final

import pytest

from dynamokv.testing import Ring
from tests.simulation.leased_ring import LeasedRing
from tests.simulation.lending_ring import LendingRing

FOR_LOCAL_READS_PPM: Final = 149_000
FOR_LOCKS_PPM: Final = 30_000


@pytest.mark.parametrize("is_atomic", [False, True])
def test_a_lease_is_fresh_while_rates_differ_by_15_percent(is_atomic):
    """The ring reads the holder's table after each event, and raises at a stale answer."""
    ring = LeasedRing(is_atomic=is_atomic)
    *others, holder = ring.owners
    ring.make_copy(holder)
    for other in others:
        other.clock.drift(FOR_LOCAL_READS_PPM)
    ring.renew(holder)
    assert ring.read_table(holder)
    for other in others:
        ring.hold(other, holder)
        ring.hold(holder, other)
    ring.write(others[0])
    assert not ring.read_table(holder)


def test_a_loan_is_fresh_while_rates_differ_by_15_percent():
    ring = LendingRing()
    for owner in ring.owners:
        owner.clock.drift(FOR_LOCAL_READS_PPM)
    client = ring.borrow(ring.client())
    ring.cluster.pause(client)
    assert ring.read_table(client)
    ring.write(ring.owners[0])
    assert not ring.read_table(client)


@pytest.mark.slow
@pytest.mark.parametrize("at", range(3))
def test_a_lock_has_one_holder_while_rates_differ_by_3_percent(at):
    with Ring(3, partitions=8) as ring:
        holder, others = ring[at], [ring[at - 1], ring[at - 2]]
        for other in others:
            other.session.machine.clock.drift(FOR_LOCKS_PPM)
        old, new = holder.lock("job", ttl=60), others[0].lock("job", ttl=60)
        assert old.acquire()
        ring.advance(4)
        token = old.token
        ring.partition([holder])
        assert new.acquire(timeout=120)
        assert (old.held, new.token > token) == (False, True)
