"""A real run is short, and still has to play everything."""

from collections import Counter
from random import Random

import pytest

from tests.nemesis.platform.run import Deck
from tests.platform.operations import ACCIDENTS, HOSTS_MAX, Kind


def play(deck, random, operations):
    """The kinds and the sizes that a site goes through."""
    sizes, kinds = [3], set()
    for _ in range(operations):
        operation = deck.draw(random, sizes[-1], leaves=True)
        kinds.add(operation.kind)
        sizes.append(operation.size_after(sizes[-1]))
    return kinds, sizes


@pytest.mark.slow
def test_two_dozen_operations_have_every_ordinary_kind_and_both_extreme_sizes():
    for seed in range(10):
        kinds, sizes = play(Deck("example", HOSTS_MAX, Counter()), Random(seed), 24)
        assert ({*kinds, *ACCIDENTS}, min(sizes), max(sizes)) == (set(Kind), 1, HOSTS_MAX)


@pytest.mark.slow
def test_the_sites_of_a_run_share_the_accidents_out():
    for seed in range(5):
        played = Counter()
        for site in ("example", "no-hook", "fastapi"):
            play(Deck(site, HOSTS_MAX, played), Random(f"{seed} {site}"), 8)
        assert {*+played} == {*ACCIDENTS}
