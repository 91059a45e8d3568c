"""The promises under "Freshness" that no rule of the simulation holds."""

from __future__ import annotations

import pytest

from dynamokv.testing import Ring
from dynamokv.testing.simulation.schedule import MILLISECOND
from tests.promises.kinds import WITH_LEVELS


@pytest.mark.slow
@pytest.mark.parametrize(("level", "read_lease"), [("ONE", 0), ("QUORUM", 0), ("QUORUM", 0.5)])
@pytest.mark.parametrize("kind", WITH_LEVELS)
def test_an_owner_reads_its_own_writes_at_one(kind, level, read_lease):
    """The first member's disk is much slower than those of the others, which are a quorum."""
    with Ring(3, partitions=8, read_lease=read_lease) as ring:
        ring[0].session.machine.commit_latency.set(100 * MILLISECOND, 100 * MILLISECOND)
        for member in ring:
            writer, reader = kind(member, consistency=level), kind(member, consistency="ONE")
            for number in range(1, 16):
                writer.write(member.name, number)
                assert reader.read(member.name) == number
            writer.delete(member.name)
            assert reader.read(member.name) is None
