"""The checker of counters agrees with the general checker of linearizability."""

from random import Random

from tests.simulation.linearizability import NEVER, Call, is_linearizable, why_not_a_counter


def increment(state):
    return (state or 0) + 1, (state or 0) + 1


def test_both_checkers_give_the_same_verdict_on_random_histories():
    random, verdicts = Random(1), []
    for _ in range(2_000):
        calls = []
        for _ in range(random.randint(1, 5)):
            begin = random.randint(0, 10)
            answer = (begin + random.randint(0, 8), random.randint(1, 4))
            end, told = answer if random.random() < 0.7 else (NEVER, None)
            calls.append(Call(begin, end, increment, told, "incr"))
        verdicts.append(is_linearizable(calls))
        assert verdicts[-1] == (not why_not_a_counter(calls)), calls
    assert 200 < sum(verdicts) < 1_800
