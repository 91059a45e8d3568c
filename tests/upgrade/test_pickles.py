"""The errors that release 0.8.0 has pickled still load. Task queues keep them as results.

The golden file also has results such as ``Entry``. Their classes have moved since, so they do not.
"""

import pickle
from base64 import b64decode

import pytest

import dynamokv
from tests.documents import ROOT

LINES = (ROOT / "tests/golden/pickles-0.8.0.txt").read_text().splitlines()
PICKLES = {name: b64decode(text) for name, text in map(str.split, LINES)}


@pytest.mark.parametrize(
    ("name", "kind"),
    [
        ("siblings", dynamokv.SiblingsError),
        ("too-large", dynamokv.KeyTooLarge),
        ("violation", dynamokv.UniqueViolation),
    ],
)
def test_an_error_loads_as_its_class(name, kind):
    assert type(pickle.loads(PICKLES[name])) is kind  # noqa: S301
