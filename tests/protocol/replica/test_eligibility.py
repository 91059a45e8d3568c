"""Every cell of the table that says whether a copy counts."""

import pytest

from dynamokv.protocol.replica import eligibility
from dynamokv.protocol.replica.doubt import DoubtCause
from dynamokv.records.keys import partition_of
from tests.protocol.single_node import SingleNode

EVENTS = {
    "healthy": lambda *_: None,
    "started": lambda lone, _: lone.state.health.on_grace(begins=True),
    "read-only": lambda lone, _: lone.state.health.on_disk(takes_writes=False),
    "doubt": lambda lone, at: lone.state.health.on_lost_writes([at], DoubtCause.DAMAGE),
    "unprepared": lambda lone, at: (
        lone.state.ring.unprepared.add(at) or lone.state.health._update_eligibility()
    ),
    "moving": lambda lone, at: setattr(lone.state.ring, "is_moving", at.__eq__),
    "quarantine": lambda lone, _: lone.store.disk.damaged.add(lone.row),
    "failed-read": lambda lone, at: lone.state.health.on_failed_read([at]),
}

TABLE = """
use         healthy  started  read-only  doubt  unprepared  moving  quarantine  failed-read
read_alone  -        all      -          all    -           -       -           -
count       -        -        -          one    one         -       -           -
list        -        -        -          one    one         -       -           one
coordinate  -        -        all        one    -           -       -           -
promise     -        -        -          one    one         -       one         one
propose     -        -        all        one    one         -       one         one
hold_lease  -        -        all        all    -           one     -           -
stream      -        -        -          -      -           -       -           one
compare     -        -        -          one    -           -       -           -
source      -        -        -          -      -           -       one         one
"""
"""Which partitions an event makes unfit for a use: all, the one that it concerns, or none."""

HEAD, *ROWS = map(str.split, TABLE.strip().splitlines())


@pytest.mark.parametrize("event", EVENTS)
def test_each_cell(event):
    lone = SingleNode()
    partition = partition_of(lone.row)
    EVENTS[event](lone, partition)
    meaning = {"-": [], "one": [partition], "all": list(range(8))}
    unfit = {
        name: [it for it in range(8) if lone.state.health.why_not(use, iter([it]))]
        for name, use in eligibility.USES.items()
    }
    assert unfit == {row[0]: meaning[row[HEAD.index(event)]] for row in ROWS}
    assert list(lone.state.health.status()) == [name for name in unfit if unfit[name]]
    lone.node.review([])
    assert not (unfit["count"] and lone.node.router.is_steady), "the fast path does not ask"


def test_an_only_owner_waits_for_no_repair():
    lone = SingleNode(1)
    lone.store.disk.damaged.add(lone.row)
    assert lone.state.health.status() == {}
