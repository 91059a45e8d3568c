"""What a request costs. Each request pays for every feature, a little each, and nobody notices. So
a commit that raises one of these bounds says what is gained by it; one that makes requests cheaper
lowers them."""

import json
import subprocess
import sys

from tests.cost.counting import Cost
from tests.cost.requests import REQUESTS

BOUNDS = {
    "core: get": Cost(26, 1050),
    "core: put": Cost(42, 1721),
    "core: fetch": Cost(9, 215),
    "core: replicate": Cost(10, 406),
    "core: get for a client": Cost(30, 1137),
    "core: put for a client": Cost(46, 1803),
    "core: atomic write": Cost(111, 3615),
    "core: increment": Cost(115, 3705),
    "core: atomic read": Cost(87, 2686),
    "core: forward an atomic write": Cost(52, 1689),
    "core: accept a proposal": Cost(15, 520),
    "client: get": Cost(37, 1451),
    "client: put": Cost(38, 1348),
    "store: write": Cost(31, 1014),
    "store: write in company": Cost(15, 586),
    "member: get": Cost(69, 2319),
    "member: put": Cost(110, 3764),
    "member: get in company": Cost(26, 835),
    "member: put in company": Cost(36, 1250),
    "ring: atomic write": Cost(366, 11863),
    "ring: atomic write, forwarded": Cost(467, 15507),
    "ring: increment, forwarded": Cost(469, 15612),
    "ring: atomic read": Cost(216, 6776),
    "ring with leases: atomic write": Cost(433, 14431),
    "ring with leases: atomic write, forwarded": Cost(538, 18153),
    "ring with leases: atomic read": Cost(76, 2301),
}

BYTECODES_ALLOWED = 1.05
"""An edit of a request's path need not touch these figures. A further call has to."""


def test_no_request_costs_more_than_it_did() -> None:
    # In an interpreter of its own: pytest rewrites the assertions of packages with a plug-in.
    run = [sys.executable, "-m", "tests.cost"]
    found = json.loads(subprocess.run(run, check=True, capture_output=True, text=True).stdout)
    assert found.keys() == BOUNDS.keys() == REQUESTS.keys()
    for name, (calls, bytecodes) in found.items():
        assert calls <= BOUNDS[name].calls, name
        # Each version of Python has other bytecodes; later ones call less.
        if sys.version_info[:2] == (3, 11):
            assert bytecodes <= BOUNDS[name].bytecodes * BYTECODES_ALLOWED, name
