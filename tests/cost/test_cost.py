"""Each call pays a little for every feature, and no benchmark is exact enough to notice. A count of
Python function calls is the same on any machine, so it shows when those little costs add up."""

import json
import subprocess
import sys

CALLS = {
    "member: get": 63,
    "member: get at ONE": 10,
    "member: put": 104,
    "client: get": 40,
    "client: put": 39,
    "ring of 3: YCSB A": 57,
    "ring of 12: YCSB A": 210,
    "ring of 3: a key of batch_get": 11,
    "ring of 3: a key of batch_put": 29,
    "ring of 3: atomic put": 285,
    "ring of 3: transaction of two keys": 1964,
}
"""As ``python -m tests.cost`` counted them. A commit that raises one says what is gained by it."""

SLACK = 1.1
"""Room for a helper function or two, so that a clearer structure needs no excuse."""


def test_the_most_frequent_calls_cost_at_most_a_tenth_more_than_they_did():
    # In an interpreter of its own: pytest rewrites the assertions of packages with a plug-in.
    found = json.loads(subprocess.check_output([sys.executable, "-m", "tests.cost"]))
    assert found.keys() == CALLS.keys()
    assert {name: it for name, it in found.items() if not 0 < it <= SLACK * CALLS[name]} == {}
