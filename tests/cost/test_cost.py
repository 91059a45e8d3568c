"""What a request costs. Each request pays for every feature, a little each, and nobody notices. So
a commit that raises one of these bounds says what is gained by it; one that makes requests cheaper
lowers them."""

import json
import subprocess
import sys

from tests.cost.requests import REQUESTS

CALLS_MAX = {
    "core: get": 25,
    "core: put": 40,
    "core: get on the general path": 82,
    "core: put with a context": 148,
    "core: fetch": 7,
    "core: replicate": 9,
    "core: get for a client": 29,
    "core: put for a client": 44,
    "core: atomic write": 54,
    "core: increment": 58,
    "core: atomic read": 38,
    "core: forward an atomic write": 31,
    "core: accept a proposal": 11,
    "client: get": 36,
    "client: put": 36,
    "store: write": 31,
    "store: write in company": 16,
    "member: get": 59,
    "member: put": 93,
    "member: get in company": 24,
    "member: put in company": 33,
    "member: incr of a counter": 101,
    "member: incr of a counter in company": 30,
    "ring: put": 198,
    "ring: incr of a counter": 198,
    "member: get at LOCAL_QUORUM": 61,
    "member: get at SLOPPY_QUORUM": 61,
    "member: get at ONE": 11,
    "member: get at ANY": 13,
    "member: put at LOCAL_QUORUM": 93,
    "member: put at SLOPPY_QUORUM": 96,
    "member: put at ONE": 149,
    "member: put at ANY": 168,
    "ring: atomic write": 206,
    "ring: atomic write, forwarded": 258,
    "ring: increment, forwarded": 260,
    "ring: atomic read": 112,
    "ring with leases: atomic write": 219,
    "ring with leases: atomic write, forwarded": 271,
    "ring with leases: atomic read": 54,
}
"""Calls of Python functions. ``python -m tests.cost`` also reports bytecodes, which have no bound:
they change with every edit, and with the version of Python."""


def test_no_request_costs_more_than_it_did() -> None:
    # In an interpreter of its own: pytest rewrites the assertions of packages with a plug-in.
    run = [sys.executable, "-m", "tests.cost"]
    found = json.loads(subprocess.run(run, check=True, capture_output=True, text=True).stdout)
    assert found.keys() == CALLS_MAX.keys() == REQUESTS.keys()
    assert {name: calls for name, (calls, _) in found.items() if calls > CALLS_MAX[name]} == {}
    for place in "member", "ring":
        assert found[f"{place}: incr of a counter"][0] <= 1.3 * found[f"{place}: put"][0]
