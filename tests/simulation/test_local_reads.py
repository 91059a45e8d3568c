"""Reads are local in each shape of ring, and show each write that has ended."""

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.records.keys import LENDING_ROW, atomic_name, is_data_row
from dynamokv.ring.record import JointOwners
from dynamokv.testing.simulation.cluster import Cluster
from tests.protocol.extensions.paxos import requests as atomic
from tests.simulation.leased_ring import LeasedRing
from tests.wire.test_golden import GOLDEN

NAMES = [atomic_name(b"", b"%d" % number) for number in range(20)]
HOT, COLD = NAMES[:8], NAMES[8:]


class Site:
    def __init__(self, count=3):
        self.cluster = Cluster(memory=True)
        self.members = self.cluster.ring(count, read_lease=0.5, read_loans=True)
        for name in NAMES:
            self.write(name, b"\0first")

    def client(self):
        client = self.cluster.client("client", self.members[0].address, read_loans=True)
        self.cluster.run(2)
        return client

    def write(self, name, content):
        """Returns how many seconds it took."""
        writer, began = self.members[0], self.cluster.now_ns
        ticket = writer.request(atomic.write(content, names=[name]))
        while ticket not in writer.replies:
            self.cluster.schedule.once()
        assert writer.replies[ticket].applied
        return (self.cluster.now_ns - began) / 1e9

    def warm_up(self, reader, seconds=2.5):
        for _ in range(round(seconds / 0.05)):
            for name in HOT:
                ticket = reader.request(atomic.read(names=[name]))
                if not hasattr(reader.replies.get(ticket), "content"):
                    reader.request(atomic.read(names=[name], again=True))
            self.cluster.run(0.05)


def at_once(reader, names):
    """What reads return before any message can arrive."""
    replies = [reader.replies.get(reader.request(atomic.read(names=[it]))) for it in names]
    return {getattr(reply, "content", None) for reply in replies}


@pytest.mark.sampled
@pytest.mark.parametrize("count", [1, 2, 3])
def test_first_reads_and_misses_are_local(count):
    site = Site(count)
    site.warm_up(reader := site.members[-1])
    assert at_once(reader, COLD) == {b"\0first"}
    assert at_once(reader, [atomic_name(b"", b"missing")]) == {b""}


def test_they_stay_local_with_an_owner_down():
    site = Site()
    site.warm_up(reader := site.members[1])
    site.cluster.kill(site.members[2])
    site.write(COLD[0], b"\0second")
    site.warm_up(reader, 1)
    assert at_once(reader, COLD[1:]) == {b"\0first"}
    assert at_once(reader, COLD[:1]) <= {b"\0second", None}


@pytest.mark.sampled
@pytest.mark.parametrize("end", [Cluster.stop, Cluster.kill])
def test_reads_after_a_restart_rewrite_no_value(end):
    site, rows = Site(), []
    for at, member in enumerate(site.members):
        site.members[at] = site.cluster.start(end(site.cluster, member))
        site.cluster.run(2)
    site.cluster.watchers.append(
        lambda _, __, effects: rows.extend(it.rows for it in effects if type(it) is e.Write)
    )
    site.warm_up(reader := site.members[1])
    assert at_once(reader, NAMES) == {b"\0first"}
    assert not any(is_data_row(key) for batch in rows for key, _ in batch)


@pytest.mark.sampled
@pytest.mark.parametrize(("count", "is_client"), [(1, True), (3, True), (6, False)])
def test_a_borrower_reads_locally_and_sees_each_write(count, is_client):
    site = Site(count)
    site.warm_up(reader := site.client() if is_client else site.members[-1], 4)
    assert at_once(reader, HOT) == {b"\0first"}
    for name in HOT:
        assert site.write(name, b"\0second") < 0.02
        assert at_once(reader, [name]) <= {b"\0second", None}
    site.warm_up(reader)
    assert at_once(reader, HOT) == {b"\0second"}


@pytest.mark.slow
@pytest.mark.parametrize(("end", "waits"), [(Cluster.stop, False), (Cluster.kill, True)])
def test_writes_wait_once_for_a_killed_borrower_and_never_for_one_that_closed(end, waits):
    site = Site()
    site.warm_up(client := site.client())
    end(site.cluster, client)
    seconds = sum(site.write(name, b"\0second") for name in HOT)
    assert 0.2 < seconds < 0.6 if waits else seconds < 0.1


def test_a_reader_that_has_missed_the_end_of_a_move_uses_no_copy():
    ring = LeasedRing()
    ring.make_copy(reader := ring.owners[0])
    owners = reader.state.ring.shared_owners
    reader.state.ring.shared_owners = JointOwners(owners, owners)
    assert ring.read_table(reader) is None


def test_the_lending_row_has_its_format():
    site = Site(1)
    site.warm_up(site.client())
    row = LENDING_ROW + site.members[0].engine.get(LENDING_ROW)
    assert row == bytes.fromhex((GOLDEN / "lending.txt").read_text())
