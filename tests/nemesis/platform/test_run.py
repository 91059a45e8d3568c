"""A real run is short, and still has to play everything."""

from random import Random

from tests.nemesis.platform.run import Deck
from tests.platform.operations import HOSTS_MAX, Kind


def test_a_dozen_operations_have_every_kind_and_both_extreme_sizes():
    for seed in range(10):
        deck, random, sizes, kinds = Deck("example", HOSTS_MAX), Random(seed), [3], set()
        for _ in range(12):
            operation = deck.draw(random, sizes[-1], leaves=True)
            kinds.add(operation.kind)
            if operation.kind is Kind.SCALE:
                sizes.append(operation.hosts)
        assert (kinds, min(sizes), max(sizes)) == (set(Kind), 1, HOSTS_MAX)
