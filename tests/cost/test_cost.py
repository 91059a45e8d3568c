"""What a request costs. Each request pays for every feature, a little each, and nobody notices. So
a commit that raises one of these bounds says what is gained by it; one that makes requests cheaper
lowers them."""

import json
import subprocess
import sys

from tests.cost.counting import Cost
from tests.cost.requests import REQUESTS

BOUNDS = {
    "core: get": Cost(29, 1017),
    "core: put": Cost(45, 1591),
    "core: fetch": Cost(11, 207),
    "core: replicate": Cost(10, 384),
    "core: get for a client": Cost(34, 1117),
    "core: put for a client": Cost(50, 1686),
    "client: get": Cost(40, 1423),
    "client: put": Cost(40, 1350),
    "store: write": Cost(31, 1033),
    "store: write in company": Cost(15, 621),
    "member: get": Cost(69, 2156),
    "member: put": Cost(115, 3582),
    "member: get in company": Cost(25, 763),
    "member: put in company": Cost(42, 1294),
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
