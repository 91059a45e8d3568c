"""A move costs what it moves. With ``-s``, this prints the figures."""

import sys

import pytest

from dynamokv.storage.lsm.engine import LSMEngine
from tests.cost.moves import MoveCost, join_and_leave

pytestmark = [pytest.mark.slow, pytest.mark.unmeasured]

PARTITION_ROWS = {"large": 117, "small": 39, "no streams": 39}
"""As with 60,000 and with 20,000 keys in 512 partitions. Large partitions move by streams, and
small ones as the members choose. Anti-entropy copies those of engines that have no streams."""

# fmt: off
COST_MAX = {
    #                                 read  blocks exported logged stored reread rewritten
    ("large", "join"):       MoveCost(3.50,   0.12,    1.15,  0.12,  1.05,  1.05,     1.05),
    ("large", "leave"):      MoveCost(1.25,   0.08,    1.15,  0.06,  1.35,  4.20,     3.50),
    ("small", "join"):       MoveCost(8.50,   0.00,    0.00,  2.25,  0.00,  0.00,     0.00),
    ("small", "leave"):      MoveCost(7.60,   0.00,    0.00,  1.50,  0.00,  0.00,     0.00),
    ("no streams", "join"):  MoveCost(8.50,   0.00,    0.00,  2.25,  0.00,  0.00,     0.00),
    ("no streams", "leave"): MoveCost(7.60,   0.00,    0.00,  1.50,  0.00,  0.00,     0.00),
}
"""For each row that moves. The margins cover other seeds, because any new message changes the order
of events as a seed does."""
# fmt: on


@pytest.mark.parametrize("case", PARTITION_ROWS)
def test_a_move_reads_and_writes_few_rows_for_each_that_it_moves(case, monkeypatch):
    if case == "no streams":
        monkeypatch.setattr(LSMEngine, "can_stream", False)
    moves = dict(join_and_leave(PARTITION_ROWS[case], monkeypatch))
    for change, (rows, streamed, cost) in moves.items():
        sys.stdout.write(f"\n{case}, {change}: {rows:,} rows, {streamed:,} streamed; {cost}")
    for change, (rows, streamed, cost) in moves.items():
        assert streamed in {"large": [rows], "small": [0, rows], "no streams": [0]}[case]
        assert cost.read + cost.exported >= 1
        assert cost.logged + cost.stored >= 1
        limits = COST_MAX[case, change]._asdict()
        assert {name: it for name, it in cost._asdict().items() if it > limits[name]} == {}, change
