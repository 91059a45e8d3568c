"""What a request costs. Each request pays for every feature, a little each, and nobody notices. So
a commit that raises one of these bounds says what is gained by it; one that makes requests cheaper
lowers them."""

import json
import subprocess
import sys

import pytest

from tests.cost.requests import REQUESTS
from tests.cost.sizes import SIZES

CALLS_MAX = {
    "core: get": 29,
    "core: put": 50,
    "core: get on the general path": 84,
    "core: put with a context": 68,
    "core: fetch": 9,
    "core: replicate": 14,
    "core: get for a client": 35,
    "core: put for a client": 56,
    "core: atomic write": 68,
    "core: increment": 72,
    "core: atomic read": 43,
    "core: forward an atomic write": 36,
    "core: accept a proposal": 16,
    "client: get": 43,
    "client: put": 43,
    "store: write": 27,
    "store: write in company": 11,
    "member: get": 64,
    "member: put": 106,
    "member: get in company": 23,
    "member: put in company": 33,
    "member: incr of a counter": 115,
    "member: incr of a counter in company": 35,
    "ring: put": 220,
    "ring: incr of a counter": 232,
    "member: get at LOCAL_QUORUM": 66,
    "member: get at SLOPPY_QUORUM": 66,
    "member: get at ONE": 10,
    "member: get at ANY": 12,
    "member: put at LOCAL_QUORUM": 106,
    "member: put at SLOPPY_QUORUM": 109,
    "member: put at ONE": 159,
    "member: put at ANY": 178,
    "ring: atomic write": 242,
    "ring: atomic write, forwarded": 304,
    "ring: increment, forwarded": 306,
    "ring: atomic read": 118,
    "ring with leases: atomic write": 260,
    "ring with leases: atomic write, forwarded": 322,
    "ring with leases: atomic read": 54,
    "members: atomic put": 302,
    "members: put of an atomic item": 312,
    "members: transaction of two keys": 1960,
    "members: put that keeps its index entry": 750,
    "members: put that keeps its entry in a stored index": 540,
    "members: put that moves its index entry": 3090,
}
"""Calls of Python functions. ``python -m tests.cost`` also reports bytecodes, which have no bound:
they change with every edit, and with the version of Python."""

CROWD_MAX = {
    "48": {"calls": 60, "look_ups": 2.2, "frames": 0.45},
    "384": {"calls": 44, "look_ups": 2.2, "frames": 0.07},
}
"""Bounds for one call, by the number of concurrent callers. A write needs three engine look-ups,
and a read two. That averages 2.5, but hot keys are found in the working set."""

BY_SIZE_MAX = {
    "lone A": {3: 145, 4: 165, 6: 198, 12: 222},
    "crowd A": {3: 51, 4: 70, 6: 68, 12: 102},
    "batch_get": {3: 12, 4: 17, 6: 17, 12: 22},
    "batch_put": {3: 30, 4: 36, 6: 34, 12: 42},
    "atomic lone A": {3: 202, 4: 221, 6: 230, 12: 238},
    "atomic crowd A": {3: 145, 4: 168, 6: 187, 12: 214},
}
"""Calls of Python functions for one key, by the number of members. The rows of crowds move by a
tenth with the order of their random delays."""


def _costs(module: str, *arguments: str):
    # In an interpreter of its own: pytest rewrites the assertions of packages with a plug-in.
    run = [sys.executable, "-m", module, *arguments]
    return json.loads(subprocess.run(run, check=True, capture_output=True, text=True).stdout)


def test_concurrent_calls_of_hot_keys_cost_no_more_than_they_did() -> None:
    found = _costs("tests.cost.crowd")
    for callers, bounds in CROWD_MAX.items():
        assert all(0 < found[callers][name] <= most for name, most in bounds.items()), found


@pytest.mark.slow
@pytest.mark.parametrize("size", SIZES)
def test_a_key_costs_a_ring_of_each_size_no_more_than_it_did(size: int) -> None:
    found = _costs("tests.cost.sizes", str(size))
    bounds = {f"{size} members: {name}": most[size] for name, most in BY_SIZE_MAX.items()}
    assert found.keys() == bounds.keys()
    assert {it: calls for it, (calls, _) in found.items() if not 0 < calls <= bounds[it]} == {}


def test_no_request_costs_more_than_it_did() -> None:
    found = _costs("tests.cost", "--requests")
    assert found.keys() == CALLS_MAX.keys() == REQUESTS.keys()
    assert {name: calls for name, (calls, _) in found.items() if calls > CALLS_MAX[name]} == {}
    for place in "member", "ring":
        assert found[f"{place}: incr of a counter"][0] <= 1.3 * found[f"{place}: put"][0]
    assert found["members: put of an atomic item"][0] <= 1.1 * found["members: atomic put"][0]
    kept = found["members: put that keeps its entry in a stored index"][0]
    assert kept <= 2.3 * found["members: atomic put"][0]
