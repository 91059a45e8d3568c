"""``status()`` runs on the application's loop, and stays cheap while partitions move."""

import sys
from statistics import median
from time import process_time

import pytest

import dynamokv
from dynamokv.testing import Ring
from tests.cost.counting import calls_of

RATIO_MAX = 3


def cost_of_status(member):
    """Its function calls, and its CPU seconds."""
    began = process_time()
    member.status()
    seconds = process_time() - began
    return calls_of(member.status), seconds


@pytest.mark.slow
def test_the_status_during_a_raise_of_n_makes_at_most_three_times_its_usual_calls():
    """It went through all moves for each member, and planned them again for each record. With
    ``-s``, this prints the ratio of the CPU time too."""
    with Ring(9, partitions=128) as ring:
        member = ring[1]
        usual = [cost_of_status(member) for _ in range(9)]
        with pytest.raises(dynamokv.ChangeTimeout):
            member.change_n(9, timeout=0.2)
        during, epochs = [], set()
        while len(epochs) < 4:
            ring.advance(0.2)
            during.append((calls_of(member.status), cost_of_status(member)[1]))
            status = member.status()
            assert status["changes"]
            epochs.add(status["epoch"])
    calls, seconds = (median(it) for it in zip(*usual, strict=True))
    most = max(it for it, _ in during) / calls
    cpu = median(it for _, it in during) / seconds
    sys.stdout.write(f"calls: {most:.1f}; CPU time: {cpu:.1f}\n")
    assert most <= RATIO_MAX
