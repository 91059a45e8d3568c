"""A move costs what it moves. With ``-s``, this prints the figures."""

import sys

import pytest

from tests.cost.moves import MoveCost, join_and_leave

pytestmark = [pytest.mark.slow, pytest.mark.unmeasured]

PARTITION_ROWS = {"streams": 117, "anti-entropy": 39}
"""As with 60,000 and with 20,000 keys in 512 partitions."""

# fmt: off
COST_MAX = {
    #                                   read  blocks exported logged stored reread rewritten
    ("streams", "join"):       MoveCost(3.50,   0.12,    1.12,  0.12,  1.05,  1.05,     1.05),
    ("streams", "leave"):      MoveCost(1.25,   0.08,    1.12,  0.06,  1.35,  4.20,     3.50),
    ("anti-entropy", "join"):  MoveCost(8.50,   0.00,    0.00,  2.25,  0.00,  0.00,     0.00),
    ("anti-entropy", "leave"): MoveCost(7.60,   0.00,    0.00,  1.50,  0.00,  0.00,     0.00),
}
"""For each row that moves. The margins cover other seeds, because any new message changes the order
of events as a seed does."""
# fmt: on


@pytest.mark.parametrize("way", PARTITION_ROWS)
def test_a_move_reads_and_writes_few_rows_for_each_that_it_moves(way, monkeypatch):
    moves = dict(join_and_leave(PARTITION_ROWS[way], monkeypatch))
    for change, move in moves.items():
        sys.stdout.write(f"\n{change} of {move.rows:,} rows by {way}: {move.cost}")
    for change, (rows, streamed, cost) in moves.items():
        assert streamed == (rows if way == "streams" else 0)
        assert cost.read + cost.exported >= 1
        assert cost.logged + cost.stored >= 1
        limits = COST_MAX[way, change]._asdict()
        assert {name: it for name, it in cost._asdict().items() if it > limits[name]} == {}, change
