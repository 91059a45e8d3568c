"""What a request costs. Each request pays for every feature, a little each, and nobody notices. So
a commit that raises one of these bounds says what is gained by it; one that makes requests cheaper
lowers them."""

import json
import subprocess
import sys

from tests.cost.counting import Cost
from tests.cost.requests import REQUESTS

BOUNDS = {
    "core: get": Cost(27, 1020),
    "core: put": Cost(42, 1659),
    "core: fetch": Cost(9, 203),
    "core: replicate": Cost(10, 394),
    "core: get for a client": Cost(32, 1107),
    "core: put for a client": Cost(47, 1741),
    "client: get": Cost(37, 1443),
    "client: put": Cost(39, 1340),
    "store: write": Cost(31, 1008),
    "store: write in company": Cost(15, 580),
    "member: get": Cost(67, 2191),
    "member: put": Cost(110, 3691),
    "member: get in company": Cost(23, 734),
    "member: put in company": Cost(36, 1234),
}


def test_no_request_costs_more_than_it_did() -> None:
    # In an interpreter of its own: pytest rewrites the assertions of packages with a plug-in.
    run = [sys.executable, "-m", "tests.cost"]
    found = json.loads(subprocess.run(run, check=True, capture_output=True, text=True).stdout)
    assert found.keys() == BOUNDS.keys() == REQUESTS.keys()
    for name, (calls, bytecodes) in found.items():
        assert calls <= BOUNDS[name].calls, name
        # Each version of Python has other bytecodes; later ones call less.
        if sys.version_info[:2] == (3, 11):
            assert bytecodes <= BOUNDS[name].bytecodes, name
