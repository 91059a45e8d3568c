"""What a request costs. Each request pays for every feature, a little each, and nobody notices. So
a commit that raises one of these bounds says what is gained by it; one that makes requests cheaper
lowers them."""

import json
import subprocess
import sys

from tests.cost.counting import Cost
from tests.cost.requests import REQUESTS

BOUNDS = {
    "core: get": Cost(25, 1043),
    "core: put": Cost(41, 1801),
    "core: fetch": Cost(7, 181),
    "core: replicate": Cost(9, 333),
    "core: get for a client": Cost(29, 1132),
    "core: put for a client": Cost(45, 1844),
    "core: atomic write": Cost(54, 2339),
    "core: increment": Cost(58, 2444),
    "core: atomic read": Cost(38, 1467),
    "core: forward an atomic write": Cost(31, 1215),
    "core: accept a proposal": Cost(11, 381),
    "client: get": Cost(36, 1472),
    "client: put": Cost(36, 1395),
    "store: write": Cost(30, 1031),
    "store: write in company": Cost(15, 586),
    "member: get": Cost(59, 2075),
    "member: put": Cost(94, 3530),
    "member: get in company": Cost(24, 760),
    "member: put in company": Cost(33, 1143),
    "ring: atomic write": Cost(207, 8073),
    "ring: atomic write, forwarded": Cost(260, 10099),
    "ring: increment, forwarded": Cost(262, 10201),
    "ring: atomic read": Cost(112, 4138),
    "ring with leases: atomic write": Cost(220, 8674),
    "ring with leases: atomic write, forwarded": Cost(273, 10700),
    "ring with leases: atomic read": Cost(54, 1679),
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
