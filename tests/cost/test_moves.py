"""A move costs what it moves. With ``-s``, this prints the figures."""

import sys

import pytest

from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.testing import Ring
from tests.cost.moves import MoveCost, RowCounter, join_and_leave

pytestmark = [pytest.mark.slow, pytest.mark.unmeasured]

PARTITION_ROWS = {"large": 117, "small": 39, "no streams": 39}
"""As with 60,000 and with 20,000 keys in 512 partitions. If an engine has no streams, anti-entropy
copies its partitions."""

# fmt: off
COST_MAX = {
    #                                 read  blocks exported logged stored reread rewritten
    ("large", "join"):       MoveCost(1.45,   0.04,    1.15,  0.12,  1.05,  0.00,     0.00),
    ("large", "leave"):      MoveCost(0.70,   0.04,    1.20,  0.06,  1.35,  0.00,     0.00),
    ("small", "join"):       MoveCost(5.30,   0.00,    0.00,  1.15,  1.05,  0.00,     0.00),
    ("small", "leave"):      MoveCost(5.90,   0.08,    1.28,  0.13,  5.35,  0.00,     0.00),
    ("no streams", "join"):  MoveCost(8.40,   0.00,    0.00,  2.20,  0.00,  0.00,     0.00),
    ("no streams", "leave"): MoveCost(8.20,   0.00,    0.00,  1.65,  0.00,  0.00,     0.00),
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
        assert streamed == (0 if case == "no streams" else rows)
        assert cost.read + cost.exported >= 1
        assert cost.logged + cost.stored >= 1
        limits = COST_MAX[case, change]._asdict()
        assert {name: it for name, it in cost._asdict().items() if it > limits[name]} == {}, change


def test_the_rows_of_compactions_are_counted(monkeypatch):
    """Otherwise their limits of zero would prove nothing."""
    counts = RowCounter(monkeypatch).counts
    with Ring(1, memtable_bytes=1 << 20) as ring:
        for number in range(100):
            ring[0].put(f"key-{number % 30}", bytes(100_000))
        assert ring[0].metrics()["storage"]["merges"] > 0
    assert min(counts["reread"], counts["rewritten"]) >= 30
