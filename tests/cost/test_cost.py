"""What a request costs. Each request pays for every feature, a little each, and nobody notices. So
a commit that raises one of these bounds says what is gained by it; one that makes requests cheaper
lowers them."""

import json
import subprocess
import sys

from tests.cost.requests import REQUESTS

CALLS_MAX = {
    "core: get": 29,
    "core: put": 50,
    "core: get on the general path": 84,
    "core: put with a context": 69,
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
    "store: write": 31,
    "store: write in company": 16,
    "member: get": 64,
    "member: put": 104,
    "member: get in company": 26,
    "member: put in company": 36,
    "member: incr of a counter": 114,
    "member: incr of a counter in company": 33,
    "ring: put": 214,
    "ring: incr of a counter": 220,
    "member: get at LOCAL_QUORUM": 66,
    "member: get at SLOPPY_QUORUM": 66,
    "member: get at ONE": 11,
    "member: get at ANY": 13,
    "member: put at LOCAL_QUORUM": 104,
    "member: put at SLOPPY_QUORUM": 107,
    "member: put at ONE": 157,
    "member: put at ANY": 176,
    "ring: atomic write": 229,
    "ring: atomic write, forwarded": 290,
    "ring: increment, forwarded": 292,
    "ring: atomic read": 116,
    "ring with leases: atomic write": 243,
    "ring with leases: atomic write, forwarded": 304,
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
