"""What a process that looks for its ring makes of a seed that says who it is."""

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.membership.replies import as_newcomer
from dynamokv.wire import messages as m
from tests.protocol.joining import LINK, THERE, seeking
from tests.protocol.single_node import of


def test_other_settings_end_the_start_only_after_the_seed_has_refused():
    bench = seeking()
    me = as_newcomer(bench.state)
    other = me._replace(member=b"s" * 16, address=THERE, run=me.run ^ 1)
    seed = other._replace(ring=b"r" * 16, partitions=2 * me.partitions)
    assert not of(e.JoinFailed, bench.receive(LINK, seed))
    bench.receive(LINK, m.JoinAnswer(0, m.JoinReason.MISMATCH, "other partitions"))
    assert of(e.JoinFailed, bench.receive(LINK, seed))
